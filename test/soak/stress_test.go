package soak

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"coffer/internal/sleep"
	"coffer/test/testfiles"
)

// user is one of the goroutines that stress the system.
type user struct {
	*system
	*rand.Rand
	id int
}

func pick[T any](u *user, from ...T) T { return from[u.IntN(len(from))] }

func (u *user) upTo(d time.Duration) time.Duration { return time.Duration(u.Int64N(int64(d))) }

// content returns the next content for a file. Contents repeat for a quarter of an hour, so that backups reuse chunks which a prune
// is about to delete.
func (u *user) content() content {
	if u.IntN(8) == 0 {
		return absent
	}
	return content(time.Now().Unix() + u.Int64N(900))
}

// serial provides unique numbers for names and secrets.
var serial atomic.Int64

// stress runs all users for the given time, and then ends all faults.
func (s *system) stress(random *rand.Rand, length time.Duration, faults []fault) {
	ctx, cancel := context.WithTimeout(s.t.Context(), length)
	defer cancel()
	newUser := func(id int) *user { return &user{s, rand.New(rand.NewPCG(random.Uint64(), 0)), id} }

	var group sync.WaitGroup
	defer group.Wait()
	repeat := func(u *user, pause time.Duration, step func(*user)) {
		group.Go(func() {
			for !s.t.Failed() && sleep.For(ctx, u.upTo(pause)) {
				step(u)
			}
		})
	}
	repeat(newUser(0), time.Second, (*user).changeFile)
	repeat(newUser(0), 10*time.Second, func(u *user) { u.expireObjects(ctx) })
	for id := range 3 {
		repeat(newUser(id), time.Second, (*user).useObject)
		repeat(newUser(id), 5*time.Second, (*user).runCommand)
	}
	newUser(0).inject(ctx, faults)
}

// writeFile replaces or deletes a file in the watched folder.
func (s *system) writeFile(name string, c content) error {
	acknowledge := s.folder.begin(name, c)
	defer acknowledge()

	path := filepath.Join(s.folder.path, name)
	if c == absent {
		return os.RemoveAll(path)
	}
	staged := s.laptop.Path(fmt.Sprint("staged-", serial.Add(1)))
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(staged, c.bytes(), 0o644), os.Rename(staged, path))
}

func (u *user) changeFile() {
	if err := u.writeFile(fmt.Sprintf("work/%d/%d.txt", u.IntN(10), u.IntN(15)), u.content()); err != nil {
		u.t.Error(err)
	}
	u.count("files changed", 1)
}

// commands are what a user does. Each reports whether it has succeeded, which all have to do at some point.
var commands = map[string]func(*user) bool{
	"backup":         func(u *user) bool { return u.try("backup") },
	"backup --keep":  func(u *user) bool { return len(u.keep(pick(u, u.folder, u.objects))) > 0 },
	"check":          func(u *user) bool { return u.try("check", pick(u, "--quick", "--repair", "--json")) },
	"forget":         func(u *user) bool { return u.try("forget", pick(u, "--yes", "--yes", "--now")) },
	"forget ID":      (*user).forget,
	"password --try": func(u *user) bool { return u.try("password", "--try", "--password-file", "password") },
	"purge":          (*user).purge,
	"restore":        (*user).restore,
	"restore bucket": (*user).rewind,
	"status":         func(u *user) bool { return u.try("status", "--full") },
}

func (u *user) runCommand() {
	name := pick(u, slices.Sorted(maps.Keys(commands))...)
	if commands[name](u) {
		u.count("succeeded: "+name, 1)
	}
}

// run runs a command on the laptop, and sometimes kills it. No fault of the soak justifies a report of damage.
func (u *user) run(args ...string) result {
	ctx := u.t.Context()
	if u.IntN(10) == 0 {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, u.upTo(time.Second))
		defer cancel()
	}

	r := u.coffer(ctx, u.laptop, args...)
	u.count("commands", 1)
	switch r.status {
	case -1:
		u.count("commands killed", 1)
	case statusDamage:
		u.t.Errorf("damage is reported: %v", r)
	}
	return r
}

func (u *user) try(args ...string) bool { return u.run(args...).status == 0 }

// keep makes a named backup, and returns its IDs at the targets that have saved it.
func (u *user) keep(src *source) (ids []string) {
	name := fmt.Sprint("kept-", serial.Add(1))
	r := u.run("backup", src.path, "--keep", name, "--json")
	var printed struct {
		Backups []struct {
			Target, Backup, Error string
			Report                struct{ Failed []any }
		}
	}
	r.decode(&printed)

	for _, b := range printed.Backups {
		if b.Backup != "" && b.Error == "" && len(b.Report.Failed) == 0 {
			u.ledger.update(func() { u.ledger.named[place{b.Target, src}][name] = r.period })
			ids = append(ids, b.Backup)
		}
	}
	if r.status == 0 && len(ids) == 0 {
		u.t.Errorf("a backup has succeeded without saving anything: %v", r)
	}
	return ids
}

// history lists the snapshots at a random place, newest first, and records them.
func (u *user) history() (place, []listed) {
	p := pick(u, u.places...)
	listing, err := u.listAt(u.laptop, p)
	if err != nil {
		return p, nil
	}
	u.ledger.see(p, listing)
	return p, listing
}

// forget deletes some of the named backups at one place, and may take that back.
func (u *user) forget() bool {
	p, listing := u.history()
	named := slices.DeleteFunc(listing, func(s listed) bool { return s.Name == "" })
	var ids []string
	for _, s := range named[min(len(named), 3):] {
		if u.IntN(3) > 0 {
			u.ledger.forget(p, s)
			ids = append(ids, s.ID)
		}
	}
	if len(ids) == 0 || !u.try(append([]string{"forget", "--target", p.target, "--yes", pick(u, "--now", "--json")}, ids...)...) {
		return false
	}

	if u.IntN(3) == 0 && u.try("forget", "--target", p.target, "--undo", ids[0]) {
		u.count("deletions undone", 1)
	}
	return true
}

// purge lets a secret into the backups, deletes it, and purges it.
func (u *user) purge() bool {
	number := serial.Add(1)
	name := fmt.Sprintf("secret-%d.txt", number)
	err := u.writeFile(name, content(1<<50+number))
	u.try("backup", u.folder.path)
	if err := errors.Join(err, u.writeFile(name, absent)); err != nil {
		u.t.Error(err)
	}

	r := u.run("purge", filepath.Join(u.folder.path, name), "--yes")
	if r.status == 0 {
		u.ledger.update(func() { u.ledger.purged[name] = r.to })
	}
	return r.status == 0
}

// restore restores a random snapshot, which another command may delete meanwhile.
func (u *user) restore() bool {
	p, listing := u.history()
	if len(listing) == 0 {
		return false
	}
	_, err := u.restoreAt(u.laptop, p, pick(u, listing...))
	if err != nil && !errors.Is(err, errNotRestored) {
		u.t.Error(err)
	}
	return err == nil
}

// rewind spoils some objects of its own after a backup, and goes back to that backup.
func (u *user) rewind() bool {
	prefix := fmt.Sprint("batch-", u.id)
	saved := make(map[string]content)
	for i := range 5 {
		key := fmt.Sprintf("%s/%d.txt", prefix, i)
		saved[key] = u.content()
		if !u.writeObject(key, saved[key]) {
			return false
		}
	}
	ids := u.keep(u.objects)
	if len(ids) == 0 {
		return false
	}

	var acknowledge []func()
	for key, c := range saved {
		u.writeObject(key, u.content())
		acknowledge = append(acknowledge, u.objects.begin(key, c))
	}
	if !u.try("restore", u.objects.path+"/"+prefix, "--at", pick(u, ids...), "--exact") {
		return false
	}
	for _, done := range acknowledge {
		done()
	}
	for key := range saved {
		u.checkObject(key)
	}
	return true
}

// fault is something that goes wrong for a while.
type fault struct {
	name, part string // only one fault affects a part at a time
	longest    time.Duration
	start, end func()
}

// faults returns all faults, except kills of the servers that are spared.
func (s *system) faults(spared ...*server) []fault {
	filler := filepath.Join(s.disk.Path, "filler")
	all := []fault{
		{"unplugged the disk", "disk", 40 * time.Second, s.disk.Unplug, s.disk.PlugIn},
		{"filled the disk", "disk", time.Minute, func() { s.fill(filler) }, func() { testfiles.Must(s.t, os.RemoveAll(filler)) }},
		{"killed MinIO", "minio", 20 * time.Second, func() { s.minio.Process.Kill() }, s.minio.Restart},
		{"damaged the cache", "cache", time.Second, s.damageCache, func() {}},
	}
	if !slices.Contains(spared, s.service) {
		kill := fault{"killed the service", "service", 5 * time.Second, func() { s.kill(s.service) }, s.startService}
		lose := fault{"lost the gateway's disk", "service", 5 * time.Second, s.loseGatewayDisk, s.startService}
		all = append(all, kill, kill, lose)
	}
	for _, v := range s.vaults {
		if !slices.Contains(spared, v) {
			all = append(all, fault{"killed a vault server", v.name, 30 * time.Second, func() { s.kill(v) }, func() { s.start(v) }})
		}
	}
	return all
}

func (s *system) kill(v *server) {
	if v.Exited() {
		s.t.Errorf("%s has ended by itself", v.name)
	}
	v.Kill()
}

// fill takes up all but a few blocks of the disk, with files in dir.
func (s *system) fill(dir string) {
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		s.t.Fatal(err)
	}
	s.laptop.Sh("cd " + dir + `; for size in 512M 64M 8M 1M 64K; do
		while n=$((${n:-0} + 1)); fallocate -l $size $n 2>/dev/null; do :; done; rm -f $n
	done`)
}

// inject starts random faults, which may overlap, until ctx is done. It returns once all have ended.
func (u *user) inject(ctx context.Context, faults []fault) {
	type activeFault struct {
		fault
		until time.Time
	}
	active := make(map[string]activeFault)
	for running := true; running; {
		running = !u.t.Failed() && sleep.For(ctx, time.Second)
		for part, f := range active {
			if !running || time.Now().After(f.until) {
				f.end()
				u.events.Printf("fault ended: %s (%s)", f.name, part)
				delete(active, part)
			}
		}

		f := pick(u, faults...)
		if _, taken := active[f.part]; running && !taken && u.IntN(15) == 0 {
			u.events.Printf("fault: %s (%s)", f.name, f.part)
			f.start()
			active[f.part] = activeFault{f, time.Now().Add(u.upTo(f.longest))}
			u.count(f.name, 1)
		}
	}
}
