package daemon

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"coffer/internal/disk"
	"coffer/test/need"
)

// backupsOf returns when the backups began that looked at path alone or among others. "" asks for the full scans.
func (r *fakeRepo) backupsOf(path string) (began []time.Time) {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, touched := range r.touched {
		if slices.Contains(touched, path) || (path == "" && len(touched) == 0) {
			began = append(began, r.starts[i])
		}
	}
	return began
}

// keepBusy calls change regularly until the test ends.
//
// The daemon waits whole seconds after a change. The added microsecond keeps later changes away from these moments.
// Otherwise, the scheduler would decide whether a backup begins before, during or after a call of change.
func keepBusy(t *testing.T, every time.Duration, change func()) {
	go func() {
		for tick := time.Tick(every + time.Microsecond); ; {
			select {
			case <-t.Context().Done():
				return
			case <-tick:
				change()
			}
		}
	}()
}

// A backup waits for a pause between the changes of a file, but not for ever.
func TestDebounceDelay(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, nil, testFolder("docs"))
		advance(10 * time.Second)
		for range 4 {
			b.change("/docs/a")
			advance(2 * time.Second)
		}
		advance(182 * time.Second)
		for range 20 {
			b.change("/docs/a")
			advance(3500 * time.Millisecond)
		}
		advance(20 * time.Second)

		// Quiet after 16 s, MaxWait after 200 s, and twice Quiet after 266.5 s.
		wantRuns(t, b.home, start, 0, 21, 260, 276.5)
	})
}

// Whatever keeps a folder busy, it causes few backups, delays no letter and no hourly scan, and the status stays calm.
func TestBusyFilesDelayNothing(t *testing.T) {
	need.Slow(t)
	programs := map[string]struct {
		every  time.Duration
		change func(f *folder, i int)
	}{
		"log":     {time.Second, func(f *folder, _ int) { f.changed("/docs/log", written) }},
		"session": {15 * time.Second, func(f *folder, _ int) { f.changed("/docs/session", created) }},
		"temporary files": {time.Second, func(f *folder, i int) {
			f.changed(fmt.Sprint("/docs/tmp", i), created)
			f.changed(fmt.Sprint("/docs/tmp", i), removed)
		}},
	}
	for name, program := range programs {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, state string, _ time.Time) {
				b := startFixture(t, state, nil, testFolder("docs"))
				changes := 0
				keepBusy(t, program.every, func() {
					changes++
					program.change(b.current.Load().folders[0], changes)
				})

				const letters = 30
				for range letters {
					advance(10 * time.Minute)
					wantHeadline(t, b, "ok", "Everything is backed up")

					saved := time.Now()
					b.change("/docs/letter")
					advance(7 * time.Second)
					backups := slices.Concat(b.home.backupsOf("/docs/letter"), b.home.backupsOf(""))
					if !slices.ContainsFunc(backups, func(at time.Time) bool { return !at.Before(saved) }) {
						t.Fatalf("the letter of %v is not saved", saved)
					}
				}

				if n := len(b.home.runs()) - letters; n > 22 {
					t.Errorf("%d other backups in five hours", n)
				}
				if n := len(b.home.backupsOf("")); n < 5 || n > 6 {
					t.Errorf("%d full scans in five hours", n)
				}
			})
		})
	}
}

// A program that uses many paths causes few backups, too. Its own changes wait at most MaxWait longer, and a letter
// does not wait.
func TestManyPathsCauseFewBackups(t *testing.T) {
	need.Slow(t)
	random := rand.New(rand.NewPCG(1, 2))
	programs := map[string]struct {
		letter string
		path   func(second int) string
	}{
		"camera":            {"/docs/letter", func(s int) string { return fmt.Sprint("/docs/camera/", s) }},
		"camera at the top": {"/docs/letters/a", func(s int) string { return fmt.Sprint("/docs/", s) }},
		"camera next door":  {"/docs/a/b/letter", func(s int) string { return fmt.Sprint("/docs/a/b/c/", s) }},
		"five cameras":      {"/docs/letter", func(s int) string { return fmt.Sprint("/docs/", s/7%5, "/", s) }},
		"new directories":   {"/docs/letter", func(s int) string { return fmt.Sprint("/docs/new/", s, "/a") }},
		"albums":            {"/docs/letter", func(s int) string { return fmt.Sprint("/docs/copy/", s/100, "/", s) }},
		"slow rewrites":     {"/docs/letter", func(s int) string { return fmt.Sprint("/docs/state/", s%180) }},
		"logs out of step":  {"/docs/letter", func(s int) string { return fmt.Sprint("/docs/logs/", s%(s/200+1)) }},
		"logs next door":    {"/docs/letter", func(s int) string { return fmt.Sprint("/docs/", s%min(s/70+1, 5)) }},
		"hashed names": {"/docs/letter", func(s int) string {
			return fmt.Sprint("/docs/store/", random.IntN(16), "/", random.IntN(16), "/", s)
		}},
	}
	for name, program := range programs {
		t.Run(name, func(t *testing.T) {
			c := newChangeQueue(testFolder("docs").Folder)
			c.maxWait = 5 * time.Minute

			const hours = 6
			backups := 0
			now := time.Now()
			for second := range hours * 3600 {
				now = now.Add(time.Second)
				c.add(filepath.FromSlash(program.path(second)), created, 0, now)
				letter := filepath.FromSlash(program.letter)
				if second%1200 == 1000 {
					c.add(letter, created, 0, now)
				}
				if c.nextDue.After(now) {
					continue
				}

				for path, p := range c.pending {
					letterIsLate := path == letter && now.Sub(p.first) > c.minDelay
					if letterIsLate || now.Sub(c.dueAt(path, p)) > c.maxWait {
						t.Fatalf("in second %d, %s has waited for %v", second, path, now.Sub(p.first))
					}
				}
				if !c.due().After(now) {
					c.take(now, false)
					c.due()
					backups++
				}
			}
			t.Log(backups/hours, "backups an hour")
			if backups > 60*hours {
				t.Errorf("%d backups in %d hours", backups, hours)
			}
		})
	}
}

// The last version of a busy file is saved two minutes after its last change. Then the file has its backoff reset.
func TestBusyFileBackoffResets(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, nil, testFolder("docs"))
		for range 150 {
			advance(10 * time.Second)
			b.change("/docs/a")
		}
		for _, wait := range []time.Duration{2 * time.Minute, 5 * time.Second} {
			want := time.Now().Add(wait)
			advance(3 * time.Minute)
			if got := b.home.backupsOf("/docs/a"); !got[len(got)-1].Equal(want) {
				t.Errorf("the last backup began at %v, want %v", got[len(got)-1], want)
			}
			b.change("/docs/a")
		}
	})
}

// A large file waits longer, also if only the log of this database changes. After a move, it does not wait.
func TestLargeFileWaits(t *testing.T) {
	large := filepath.Join(t.TempDir(), "large")
	if err := errors.Join(os.WriteFile(large, nil, 0o600), os.Truncate(large, 1<<30)); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		path string
		op   changeKind
		wait float64
	}{{large, written, 64}, {large + "-wal", created, 64}, {large, created, 5}} {
		inBubble(t, func(t *testing.T, state string, start time.Time) {
			b := startFixture(t, state, nil, testFolder("docs"))
			advance(10 * time.Second)
			b.current.Load().folders[0].changed(c.path, c.op)
			advance(2 * time.Minute)
			wantRuns(t, b.home, start, 0, 10+c.wait)
		})
	}
}

// A backup scans the whole folder whenever the changed paths may be incomplete.
func TestFullScans(t *testing.T) {
	causes := map[string]func(t *testing.T, b fixture){
		"lost events": func(_ *testing.T, b fixture) { b.current.Load().folders[0].overflowed() },
		"many paths": func(_ *testing.T, b fixture) {
			for i := range maxPaths + 1 {
				b.change(fmt.Sprint("/docs/", i))
			}
		},
		"failure": func(_ *testing.T, b fixture) {
			b.usb.set(func() { b.usb.failure = errors.New("full") })
			b.change("/docs/a")
			advance(10 * time.Second)
			b.usb.set(func() { b.usb.failure = nil })
		},
		"disk was offline": func(_ *testing.T, b fixture) {
			b.disks.plug()
			b.change("/docs/a")
			advance(time.Minute)
			b.disks.plug(usbDisk)
		},
		"command": func(t *testing.T, b fixture) {
			if _, err := b.Backup(t.Context(), BackupRequest{}, nil); err != nil {
				t.Error(err)
			}
		},
	}
	for name, cause := range causes {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, state string, _ time.Time) {
				b := startFixture(t, state, func(b fixture, c *setup) {
					bothTargets(b, c)
					b.disks.plugged = []disk.Disk{usbDisk}
				}, testFolder("docs"))
				advance(time.Minute)
				cause(t, b)
				advance(5 * time.Minute)
				if n := len(b.usb.backupsOf("")); n != 2 || b.at(1).State != "idle" {
					t.Errorf("%d full scans, want 2: %+v", n, b.at(1))
				}
			})
		})
	}
}

// A change without an event that one target has saved is in the next backup to the other target, too.
func TestTargetsShareChangedPaths(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			b.disks.plugged = []disk.Disk{usbDisk}
			b.home.differs = []string{"/docs/mapped"}
		}, testFolder("docs"))
		advance(time.Minute)
		b.change("/docs/letter")
		advance(time.Minute)
		if got := b.usb.backupsOf(filepath.FromSlash("/docs/mapped")); len(got) != 1 {
			t.Errorf("the file is in %d backups, want 1", len(got))
		}
	})
}

// twoTargets starts a service with two targets, and lets its first backups end.
func twoTargets(t *testing.T, state string) fixture {
	b := startFixture(t, state, func(b fixture, c *setup) {
		bothTargets(b, c)
		b.disks.plugged = []disk.Disk{usbDisk}
	}, testFolder("docs"))
	advance(time.Minute)
	return b
}

// If a scan at one target saves a busy file, the next backup to the other target has this file, too, although it waits
// there. Later letters do not read the file again.
func TestBusyFileDoesNotGoBack(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := twoTargets(t, state)
		log := filepath.FromSlash("/docs/log")
		keepBusy(t, time.Second, func() { b.change(log) })
		advance(25 * time.Minute)

		for _, r := range []*fakeRepo{b.home, b.usb} {
			r.set(func() { r.differs = []string{"/docs/log"} })
		}
		before := len(b.home.backupsOf(log)) + len(b.usb.backupsOf(log))
		b.current.Load().jobs[0].scanSoon(0)
		for range 3 {
			advance(10 * time.Second)
			b.change("/docs/letter")
			advance(20 * time.Second)
		}
		if n := len(b.home.backupsOf(log)) + len(b.usb.backupsOf(log)) - before; n != 1 {
			t.Errorf("the log is in %d partial backups, want 1", n)
		}
	})
}

// A letter during a long scan at one target makes the newest snapshot at the other. That target catches up.
func TestOvertakenScanCausesBackup(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := twoTargets(t, state)
		b.home.set(func() {
			b.home.takes["docs"] = time.Minute
			b.home.differs = []string{"/docs/mapped"}
		})
		b.current.Load().jobs[0].scanSoon(0)
		advance(time.Second)
		b.change("/docs/letter")
		advance(90 * time.Second)
		if got := b.usb.backupsOf(filepath.FromSlash("/docs/mapped")); len(got) != 1 {
			t.Errorf("the file is in %d backups, want 1", len(got))
		}
	})
}

// The backup that loses a large file also has its copy, but not a download that goes on.
func TestRemovalTakesItsCopy(t *testing.T) {
	c := newChangeQueue(testFolder("docs").Folder)
	start := time.Now()
	c.add("/docs/film.locked", created, 0, start)
	c.add("/docs/film.locked", written, 2<<30, start)
	c.add("/docs/film", removed, 0, start)
	c.add("/docs/download", written, 2<<30, start.Add(4*time.Second))

	taken, _ := c.take(c.due(), false)
	got := slices.Sorted(maps.Keys(taken.pending))
	if want := []string{"/docs/film", "/docs/film.locked"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A cache deletes files while a large copy is written. The original is wiped before it is deleted.
func TestRemovalTakesSlowCopy(t *testing.T) {
	c := newChangeQueue(testFolder("docs").Folder)
	now := time.Now()
	for i := range 3 {
		now = now.Add(5 * time.Second)
		c.add(fmt.Sprint("/docs/cache/", i), removed, 0, now.Add(-time.Millisecond))
		c.add("/docs/film.locked", written, 2<<30, now)
		if taken, _ := c.take(now, false); len(taken.pending) != 1 {
			t.Fatalf("a backup takes %v", taken.pending)
		}
	}

	c.add("/docs/film", written, 2<<30, now)
	c.add("/docs/film", removed, 0, now)

	// A backup for another file begins at once.
	taken, _ := c.take(now.Add(time.Second/2), false)
	if len(taken.pending) != 2 {
		t.Errorf("the backup with the removal takes %v", taken.pending)
	}
}

// While unknown changes wait, no backup is partial.
func TestUnknownChangesNeedScan(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, nil, testFolder("docs"))
		keepBusy(t, 10*time.Second, func() { b.change(unknownPath) })
		advance(10*time.Minute + time.Second)
		for range 12 {
			b.change("/docs/letter")
			b.change(unknownPath)
			advance(17 * time.Second)
		}
		if got := b.home.backupsOf("/docs/letter"); len(got) > 0 {
			t.Errorf("partial backups began at %v", got)
		}
	})
}
