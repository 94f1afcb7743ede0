package daemon

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/notify"
	"coffer/internal/problem"
	"coffer/test/need"
)

// A full disk is one problem, also if a small folder still fits. The text says whether another target has everything.
func TestOneDiskFull(t *testing.T) {
	now := time.Now()
	notes := BackupStatus{Folder: "notes", Saved: now}
	for want, photos := range map[string]BackupStatus{
		`"small" is full; "Backup" has everything.`: {Folder: "photos", Saved: now},
		`"small" is full.`:                          {Folder: "photos", Saved: now, Changed: now.Add(-time.Hour)},
	} {
		st := &Status{Targets: []TargetStatus{
			{Name: "small", Online: true, Backups: []BackupStatus{notes, {Folder: "photos", Failures: 1, cause: "full"}}},
			{Name: "Backup", Online: true, Backups: []BackupStatus{notes, photos}},
		}}
		p, _ := targetProblem(st, &st.Targets[0], now)
		if more := folderProblems(st, &FolderStatus{Name: "photos"}, now); p.Text != want || len(more) > 0 {
			t.Errorf("got %q and %v, want %q", p.Text, more, want)
		}
	}
}

// A folder that awaits approval is one problem, whether or not other folders reach the target.
func TestUnapprovedFolderIsOneProblem(t *testing.T) {
	now := time.Now()
	dump := BackupStatus{Folder: "dump", Failures: 1}
	for _, backups := range [][]BackupStatus{{dump}, {dump, {Folder: "notes", Saved: now}}} {
		st := &Status{
			Folders: []FolderStatus{{Name: "dump"}},
			Targets: []TargetStatus{{Name: "Backup", Online: true, Backups: backups}},
			now:     now,
		}
		got := allProblems(st, problem.List{{Kind: problem.Unapproved, Folder: "dump"}})
		if len(got) != 1 || got[0].Kind != problem.Unapproved {
			t.Errorf("with %d folders, the problems are %+v", len(backups), got)
		}
	}
}

// A problem such as the yearly call to the heirs gets one message at once, and the next one after Rarely.
func TestRareReminder(t *testing.T) {
	const day = 24 * time.Hour
	s, messages := new(state), 0
	for n := range 400 {
		now := time.Duration(n+1) * day
		news, _ := s.updateProblems(problem.List{{ID: "heirs", MinReminderInterval: 365 * day}}, now,
			config.Notify{Remind: config.Interval(3 * day)})
		messages += len(news)
	}
	if messages != 2 {
		t.Errorf("%d messages in 400 days", messages)
	}
}

// Ransomware that encrypts the restored files again causes a second message. Other problems may come and go silently.
func TestProblemThatReturns(t *testing.T) {
	policy := config.Notify{After: config.Duration(10 * time.Minute)}
	for urgent, want := range map[bool]int{true: 2, false: 1} {
		s := new(state)
		present := problem.List{{ID: "problem", Urgent: urgent}}

		messages := 0
		for i, found := range []problem.List{present, present, present, nil, present, present} {
			now := time.Duration(i+1) * 5 * time.Minute
			news, _ := s.updateProblems(found, now, policy)
			messages += len(news)
		}

		if messages != want {
			t.Errorf("urgent %t: %d messages, want %d", urgent, messages, want)
		}
	}
}

// An alert that the user has ignored is announced again if it grows, but not after each backup during one attack.
func TestProblemThatGrows(t *testing.T) {
	s := new(state)
	var notified []int
	for i, files := range []int{10, 20, 30, 30, 30, 30, 30, 30, 31} {
		alert := problem.List{{ID: "alert", Files: files, Urgent: true}}
		news, _ := s.updateProblems(alert, time.Duration(i+1)*20*time.Minute, config.Notify{})
		for _, p := range news[notify.Started] {
			notified = append(notified, p.Files)
		}
	}
	if want := []int{10, 30, 31}; !slices.Equal(notified, want) {
		t.Errorf("the user was notified of %v files, want %v", notified, want)
	}
}

// receiver returns the settings of a channel whose server answers with status, and the number of its requests.
func receiver(t *testing.T, status int) (hook config.NotifyWebhook, requests *atomic.Int32) {
	requests = new(atomic.Int32)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.WriteHeader(status)
	}))
	t.Cleanup(server.Close)

	hook.URLFile = filepath.Join(t.TempDir(), "address")
	write(t, hook.URLFile, server.URL)
	return hook, requests
}

// A mass deletion has no reminders. Each channel gets its one message, even if the service stops while the channel is
// offline.
func TestUnsentMessageSurvivesRestart(t *testing.T) {
	webhook, _ := receiver(t, http.StatusServiceUnavailable)
	ntfy, atNtfy := receiver(t, http.StatusOK)
	state := t.TempDir()

	// run runs a service until it has announced the problem, and only this number of messages is left.
	run := func(unsent int) {
		b := startFixture(t, state, func(_ fixture, c *setup) {
			c.notify = (*notify.Notifier).Notify
			c.Machine.Settings.Notify.Webhook = webhook
			c.Machine.Settings.Notify.Ntfy = ntfy
			c.Problems = func() problem.List {
				return problem.List{{Kind: "ransomware", Urgent: true, Once: true}}
			}
		})
		defer b.stop()

		st := b.Status()
		b.notifyProblems(&st)
		for end := time.Now().Add(time.Minute); len(b.notifier.Unsent()) != unsent; time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("unsent: %+v", b.notifier.Unsent())
			}
		}
	}

	run(1)
	run(1)

	webhook, atWebhook := receiver(t, http.StatusOK)
	run(0)
	run(0)
	if atWebhook.Load() != 1 || atNtfy.Load() != 1 {
		t.Errorf("the webhook got %d messages, and ntfy %d; want 1 each", atWebhook.Load(), atNtfy.Load())
	}
}

func TestHintKeepsActionsAfterRestart(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		denied := func(b fixture, _ *setup) { b.home.failure = errhint.Do(errors.New("denied"), "", action.EditTarget) }
		b := startFixture(t, state, denied, testFolder("docs"))
		advance(10 * time.Second)
		b.stop()

		b = startFixture(t, state, nil, testFolder("docs"))
		if !b.at(0).Hint.Offers(action.EditTarget) || !b.Activity()[0].Hint.Offers(action.EditTarget) {
			t.Errorf("the status has %#v, and the activity %#v", b.at(0).Hint, b.Activity())
		}
	})
}

// Two disks are swapped every fortnight, and the one at home is plugged in for an hour every other day.
func TestRotatingDisksAreQuiet(t *testing.T) {
	need.Slow(t)
	const days = 30
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		disks := []disk.Disk{usbDisk, usbDisk}
		disks[0].UUID = "5678-ABCD"
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			c.targets[0].Disk = disks[0].UUID
		}, testFolder("docs"))

		for day := 0; day < days; day += 2 {
			atHome := day / 14 % 2
			b.disks.plug(disks[atHome])
			advance(time.Hour)
			b.disks.plug()
			b.change("/docs/letter")
			advance(47 * time.Hour)

			name := b.setup.targets[atHome].Name
			b.notices.want(t, fmt.Sprintf("news: Backing up to %q. Keep it plugged in.", name), fmt.Sprintf("news: Done. You can unplug %q.", name))
		}

		// A week without any backup is reported, but only for the disk at home.
		advance(6 * 24 * time.Hour)
		b.notices.want(t, "problem: away:home")
	})
}

func TestUnpluggedFolderIsReportedAfter45Days(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		var unplugged atomic.Bool
		b := startFixture(t, state, func(_ fixture, c *setup) { c.missing = func(string) bool { return unplugged.Load() } }, testFolder("archive"))
		advance(time.Minute)
		unplugged.Store(true)

		advance(44 * 24 * time.Hour)
		wantHeadline(t, b, "waiting", "The disk of archive is not plugged in")
		b.notices.want(t)
		advance(2 * 24 * time.Hour)
		b.notices.want(t, "problem: unplugged:archive")
	})
}

// Only a good verdict reaches the user's monitor, which would otherwise report an outage.
func TestUnpluggedFolderLeavesOthersGood(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		var unplugged atomic.Bool
		documents := testFolder("documents")
		missing := func(path string) bool { return unplugged.Load() && path != documents.Path }
		b := startFixture(t, state, func(_ fixture, c *setup) { c.missing = missing }, testFolder("archive"), documents)
		advance(time.Minute)
		unplugged.Store(true)

		advance(2 * time.Hour)
		wantHeadline(t, b, "ok", "Everything that is plugged in is backed up")
	})
}

func TestWarningAboutRotatingDiskIsSentOnce(t *testing.T) {
	warning := problem.Problem{ID: "disk", Target: "Offsite", Severity: problem.Warning, Once: true}
	var s state
	sent := 0
	for day := 1; day <= 365; day++ {
		var found problem.List
		if pluggedIn := day/14%2 == 0; pluggedIn {
			found = append(found, warning)
		}
		updates, _ := s.updateProblems(found, time.Duration(day)*24*time.Hour, config.Notify{})
		sent += len(updates)
	}
	if sent != 1 {
		t.Errorf("%d notifications were sent", sent)
	}
}

// The warning that a target will be full also ends when it is full, so its end is no good news.
func TestForecastIsNeverSolved(t *testing.T) {
	var s state
	s.updateProblems(problem.List{{ID: "soon", Kind: problem.FillingUp}}, time.Hour, config.Notify{})
	if updates, _ := s.updateProblems(nil, 2*time.Hour, config.Notify{}); len(updates) > 0 {
		t.Errorf("got %v", updates)
	}
}

// A disk that stays away may be lost, and is safest where it is during an attack.
func TestAdviceForAbsentDisk(t *testing.T) {
	st := &Status{Targets: []TargetStatus{{Name: "Blue", LastSeen: time.Now()}}, now: time.Now()}
	for want, others := range map[string]problem.List{
		"If it is gone: coffer target remove Blue": nil,
		"Leave it unplugged":                       {{Kind: problem.Ransomware}},
	} {
		all := allProblems(st, others)
		i := slices.IndexFunc(all, func(p problem.Problem) bool { return p.Target == "Blue" })
		if i < 0 || !strings.Contains(all[i].Hint.String(), want) {
			t.Errorf("got %+v, want %q", all, want)
		}
	}
}
