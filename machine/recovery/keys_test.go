package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/daemon/service/endpoint"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/test/exhaustive"
	"coffer/test/need"
	"coffer/upstream"
)

// keySimulation has machines that share one folder and one target. There is also a second disk, "spare", which may be a
// clone of the target.
type keySimulation struct {
	*testing.T
	dir       string
	on        map[string]bool
	paperKeys []seal.Key                         // in the order in which they were printed
	last      map[string]map[string]*savedBackup // by disk and machine
	edits     int

	stolenMachine string // the stolen machine
	stolenAt      time.Time
	firstSafeKey  int // the first paper that was printed after the theft
}

// savedBackup is a backup that was reported as saved.
type savedBackup struct {
	*snapshot.Snapshot
	key seal.Key
}

func (ks *keySimulation) must(err error) {
	ks.Helper()
	if err != nil {
		ks.Fatal(err)
	}
}

func (ks *keySimulation) path(elem ...string) string {
	return filepath.Join(append([]string{ks.dir}, elem...)...)
}

func (ks *keySimulation) settings(name, disk string) (file string, u *config.Settings) {
	return ks.path(name, "coffer.toml"), &config.Settings{Host: name, StateDir: ks.path(name, "state"), CacheDir: ks.path(name, "cache"),
		Folders: []config.Folder{{Path: ks.path("files")}}, Targets: []config.Target{{Name: "disk", Path: ks.path(disk)}}}
}

func newKeySimulation(t *testing.T) *keySimulation {
	w := &keySimulation{T: t, dir: t.TempDir(), on: map[string]bool{"A": true, "B": true}, paperKeys: []seal.Key{seal.NewKey()},
		last: map[string]map[string]*savedBackup{"disk": {}}}
	w.must(os.Mkdir(w.path("files"), 0o700))
	for name := range w.on {
		file, u := w.settings(name, "disk")
		_, err := setup.Create(t.Context(), file, u, w.paperKeys[0])
		w.must(err)
	}
	return w
}

func (ks *keySimulation) open(name string) *machine.Machine {
	m, err := machine.Open(ks.path(name, "coffer.toml"), machine.Options{})
	ks.must(err)
	return m
}

// save changes the folder, and backs it up.
func (ks *keySimulation) save(m *machine.Machine, newKey bool, stop chan struct{}) (*snapshot.Snapshot, error) {
	ks.edits++
	ks.must(os.WriteFile(ks.path("files", "letter"), make([]byte, ks.edits), 0o600))
	f := m.Settings.Folders[0]
	o := m.BackupOptions(f)
	if o.Stop = stop; newKey {
		s, _, err := m.Targets()[0].BackupWithNewKey(ks.Context(), f, o)
		return s, err
	}
	s, _, err := m.Targets()[0].Backup(ks.Context(), f, o)
	return s, err
}

// step does one step of a schedule, such as "A enters 1". It ignores a step that is not possible now.
func (ks *keySimulation) step(text string) {
	ctx, words := ks.Context(), append(strings.Fields(text), "0", "0")
	name, verb := words[0], words[1]
	paper, _ := strconv.Atoi(words[2])
	key := ks.paperKeys[min(paper, len(ks.paperKeys)-1)]
	switch {
	case name == "clone":
		ks.must(errors.Join(os.RemoveAll(ks.path("spare")), os.CopyFS(ks.path("spare"), os.DirFS(ks.path("disk")))))
		ks.must(filepath.WalkDir(ks.path("disk"), func(path string, d os.DirEntry, _ error) error { // like cp -a
			info, err := d.Info()
			return cmp.Or(err, os.Chtimes(strings.Replace(path, ks.path("disk"), ks.path("spare"), 1), info.ModTime(), info.ModTime()))
		}))
		ks.last["spare"] = maps.Clone(ks.last["disk"])
	case name == "swap" && ks.last["spare"] != nil:
		ks.must(errors.Join(os.Rename(ks.path("disk"), ks.path("x")), os.Rename(ks.path("spare"), ks.path("disk")), os.Rename(ks.path("x"), ks.path("spare"))))
		ks.last["disk"], ks.last["spare"] = ks.last["spare"], ks.last["disk"]
	case verb == "forged" && ks.stolenMachine != "": // the attacker writes under this machine's ID
		if file, err := os.ReadFile(ks.path(name, "state", "history")); err == nil {
			ks.must(os.WriteFile(ks.path(ks.stolenMachine, "state", "history"), file, 0o600))
		}
		s, err := ks.save(ks.open(ks.stolenMachine), false, nil)
		ks.must(err)
		file, _ := filepath.Glob(ks.path("disk", "repo", "*", "snapshots", s.ID+"="))
		ks.must(os.Chtimes(file[0], time.Time{}, ks.stolenAt.Add(time.Minute))) // the clock of a file system is coarse
	case verb == "replaces" && !disk.Exists(ks.path(name)) && !ks.on[words[3]]:
		ks.recover(name, words[3], key)
	}
	if !ks.on[name] {
		return
	}
	m := ks.open(name)
	t := m.Targets()[0]
	ring := m.Ring.State()
	switch verb {
	case "saves", "begins", "completes": // the last two make the first backup with a new key
		if verb != "saves" && !t.BackupKeys().Rotating() {
			return
		}
		stop := make(chan struct{})
		if verb == "begins" {
			close(stop)
		}
		s, err := ks.save(m, verb != "saves", stop)
		if err != nil && verb == "begins" {
			return
		}
		ks.must(err)
		own := m.Ring.State().Own
		ks.last["disk"][name] = &savedBackup{s, own[slices.IndexFunc(own, func(k seal.Key) bool { return k.Repository(t.State().ID).RepositoryID() == t.State().ActiveRepo })]}
	case "prints":
		next, err := m.Ring.Next()
		ks.must(err)
		ks.paperKeys = keyring.Union(ks.paperKeys, next)
	case "uses":
		if len(ring.Next) > 0 && slices.ContainsFunc(ks.paperKeys, ring.Next[0].Equal) {
			ks.must(m.Ring.UseNext(ring.Next[0], name))
		}
	case "seals":
		ks.must(t.BackupKeys().Sync(ctx))
	case "enters":
		if _, err := m.EnterKey(ctx, key); !errors.Is(err, seal.ErrKey) {
			ks.must(err)
		}
	case "keeps":
		repos, err := t.Repositories().Writable(ctx)
		ks.must(err)
		for _, r := range repos {
			_, err := r.Forget(ctx, snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
			ks.must(err)
		}
	case "ends": // coffer forget --old-key
		if old, err := catalog.FindOldKeySnapshots(ctx, t, ""); !errors.Is(err, snapshot.ErrRollback) {
			ks.must(err)
			lock, err := t.Machine.TryLockMaintenance("a test")
			ks.must(err)
			defer lock.Release()
			_, err = old.Forget(ctx, lock)
			ks.must(err)
		}
	case "lost":
		ks.on[name] = false
	case "stolen":
		if ks.stolenMachine == "" {
			ks.on[name], ks.stolenMachine, ks.stolenAt, ks.firstSafeKey = false, name, time.Now(), len(ks.paperKeys)
			text, err := os.ReadFile(m.File)
			ks.must(errors.Join(err, os.WriteFile(m.File, append(text, "\n[keep]\ndaily = 666\n"...), 0o600)))
		}
	}
}

// recover lets the machine name replace the machine lost. It must get the last backup, and none of the attacker's.
func (ks *keySimulation) recover(name, lost string, key seal.Key) {
	ctx, want := ks.Context(), ks.last["disk"][lost]
	var stolen time.Time
	if lost == ks.stolenMachine {
		stolen = ks.stolenAt
	}
	file, u := ks.settings(name, "disk")
	r, err := Find(ctx, file, u, []seal.Key{key}, stolen)
	if errors.Is(err, seal.ErrKey) || errors.Is(err, catalog.ErrNoBackups) {
		return
	}
	ks.must(err)
	i := slices.IndexFunc(r.Machines, func(h *catalog.Listing) bool {
		return want != nil && slices.ContainsFunc(h.Snapshots, func(s *snapshot.Snapshot) bool { return s.ID == want.ID })
	})
	if i < 0 {
		if want != nil && slices.ContainsFunc(r.keys, want.key.Equal) {
			ks.Fatalf("the last backup of %s is not offered", lost)
		}
		i, want = 0, &savedBackup{Snapshot: new(snapshot.Snapshot)} // an old paper key opens only earlier backups
	}
	takeover, err := r.TakeOver(ctx, r.Machines[i], Answers{Prefers: func(later *snapshot.Snapshot) bool { return later.ID == want.ID }})
	ks.must(err)
	_, err = takeover.Finish(ctx)
	ks.must(err)
	m := takeover.Machine
	h, err := catalog.Open(ctx, m, catalog.Query{})
	ks.must(err)
	v, err := h.At(ctx, ks.path("files"), time.Time{})
	ks.must(err)
	if ks.on[name] = true; lost == ks.stolenMachine && m.Settings.Keep.Daily == 666 {
		ks.Fatal("the new machine has the settings of the thief")
	}
	if snapshot.OldestFirst(v.Snapshot, want.Snapshot) < 0 {
		ks.Fatalf("the last backup of %s is hidden", lost)
	}
}

// reachableKeys returns the keys that keys open on all disks.
func (ks *keySimulation) reachableKeys(keys []seal.Key) []seal.Key {
	for range 2 {
		for disk := range ks.last {
			b, err := machine.OpenBackend(ks.Context(), config.Target{Path: ks.path(disk)})
			ks.must(err)
			id, err := keyring.LoadTarget(ks.Context(), b)
			ks.must(err)
			keys, err = keyring.WithOlderKeys(ks.Context(), b, id, keys...)
			ks.must(errors.Join(err, b.Close()))
		}
	}
	return keys
}

// check fails if the last backup of a machine is lost or locked, or if the attacker gets a newer key.
func (ks *keySimulation) check() {
	if ks.stolenMachine != "" {
		ring := ks.open(ks.stolenMachine).Ring.State()
		for _, key := range ks.reachableKeys(keyring.Union(ring.All(), ring.Next...)) {
			if slices.ContainsFunc(ks.paperKeys[ks.firstSafeKey:], key.Equal) {
				ks.Fatal("the thief has a key that is newer than the theft")
			}
		}
	}
	for disk, all := range ks.last {
		for name, k := range all {
			if !slices.ContainsFunc(ks.paperKeys, k.key.Equal) {
				ks.Fatalf("%s has used a key that is not on paper", name)
			}
			repos, err := OpenBackups(ks.Context(), config.Target{Path: ks.path(disk)}, k.key)
			if ks.must(err); disk == "disk" && ks.on[name] { // the machine opens it, too
				repos, err = ks.open(name).Targets()[0].Repositories().All(ks.Context())
				ks.must(err)
			}
			if !slices.ContainsFunc(repos, func(r *machine.Repository) bool {
				all, _ := r.Snapshots(ks.Context())
				return slices.ContainsFunc(all, func(s *snapshot.Snapshot) bool { return s.ID == k.ID })
			}) {
				ks.Fatalf("the last backup of %s on %s is lost or locked", name, disk)
			}
		}
	}
}

// TestKeySchedules runs a schedule for each rule about keys: without the rule, it loses, locks, hides or opens a
// backup. Then it runs random schedules.
func TestKeySchedules(t *testing.T) {
	need.Slow(t)
	all := map[string]string{
		"a new key is on paper before it is used":            "A prints, A uses, A saves",
		"old backups continue until new ones are complete":   "A saves, A prints, A uses, A saves, A begins, A lost, C replaces 1 A, D replaces 0 A",
		"a machine never forgets a key":                      "A saves, A prints, A uses, clone, A seals, A completes, A ends, swap",
		"only the newest key seals older ones":               "A stolen, B prints, B uses, B seals",
		"an entered key must open the machine's own":         "A saves, A stolen, B prints, B uses, B saves, C replaces 1 A, C enters 0, C seals",
		"other entered keys are only for reading":            "A saves, A prints, A uses, A seals, A stolen, B prints, B uses, B saves, C replaces 1 A, C enters 2, C seals",
		"an unfinished key seals no newer one":               "A prints, A uses, A seals, A prints, B prints, B uses, B seals, A enters 3, A uses, A seals, A stolen",
		"keep applies to each machine":                       "A saves, A lost, C replaces 0 A, C saves, C keeps",
		"keep applies to each repository":                    "A prints, A uses, A saves, B stolen, A forged, A keeps",
		"old-key deletes only what has a newer backup":       "A saves, B saves, A prints, A uses, A seals, A ends, A completes, A ends",
		"recover offers a newer backup with an older key":    "A saves, A prints, A uses, A seals, A completes, A lost, C replaces 0 A, C saves, C lost, D replaces 1 C",
		"after a theft, recover uses an earlier backup":      "A saves, A stolen, A forged, C replaces 0 A",
		"a cloned disk stays open after two keys":            "A saves, clone, A prints, A uses, A saves, A completes, A prints, A uses, A saves, A completes, swap, A saves, A lost, C replaces 2 A",
		"two machines replace the key at once, and then one": "A saves, B saves, A prints, B prints, A uses, B uses, A seals, B seals, A enters 2, A prints, A uses, A saves, B enters 3, B saves, B completes",
	}
	for seed := range uint64(exhaustive.Rounds(2, 100)) {
		r, steps := rand.New(rand.NewPCG(seed, 0)), []string{"A saves"}
		for range 25 {
			who, whom := string(rune('A'+r.IntN(3))), string(rune('A'+r.IntN(2)))
			options := []string{"X saves", "X saves", "X prints, X uses", "X prints, X uses, X saves, X completes", "X prints", "X seals", "X begins", "X completes", "X enters N",
				"X enters N", "X keeps", "X ends", "clone", "swap", "Y forged", "C replaces N Y", "C replaces N Y", []string{"Y lost", "Y stolen"}[r.IntN(2)]}
			steps = append(steps, strings.NewReplacer("X", who, "Y", whom, "N", fmt.Sprint(r.IntN(5))).Replace(options[r.IntN(len(options))]))
		}
		all[fmt.Sprint("random ", seed)] = strings.Join(steps, ", ")
	}
	for name, schedule := range all {
		t.Run(name, func(t *testing.T) {
			w := newKeySimulation(t)
			for step := range strings.SplitSeq(schedule, ", ") {
				t.Log(step)
				w.step(step)
				w.check()
			}
		})
	}
}

// An attacker with the old key forges a folder inside a real one. Neither their settings nor their files are restored.
func TestForgedFolder(t *testing.T) {
	w := newKeySimulation(t)
	inner := w.path("files", "inner")
	w.must(os.Mkdir(inner, 0o700))
	for _, step := range []string{"A saves", "B stolen", "A prints", "A uses", "A seals", "A completes", "A saves", "A lost"} {
		w.step(step)
	}
	file, err := os.ReadFile(w.path("A", "state", "history"))
	w.must(errors.Join(err, os.WriteFile(w.path("B", "state", "history"), file, 0o600)))
	thief := w.open("B")
	thief.Settings.Host, thief.Settings.Folders[0].Name, thief.Settings.Folders[0].Path = "A", inner, inner
	forged, err := w.save(thief, false, nil)
	w.must(err)
	w.step("C replaces 1 A")
	m := w.open("C")
	h, err := catalog.Open(t.Context(), m, catalog.Query{})
	w.must(err)
	if m.Settings.Keep.Daily == 666 {
		t.Error("the new machine has the settings of the attacker")
	}
	if v, err := h.At(t.Context(), inner, time.Time{}); err != nil || v.Snapshot.ID == forged.ID {
		t.Errorf("the new machine gets the files of the attacker: %v", err)
	}
}

// An interrupted recovery has left the id of another target with the same name. The next recovery ignores it.
func TestRecoveryAfterOtherTarget(t *testing.T) {
	w := newKeySimulation(t)
	w.step("A saves")
	file, settings := w.settings("C", "disk")
	resolved, err := settings.Completed(filepath.Dir(file))
	w.must(err)
	interrupted, err := setup.NewMachine(file, resolved)
	w.must(err)
	w.must(interrupted.Targets()[0].SaveID(seal.NewID()))

	w.recover("C", "A", w.paperKeys[0])
	if !w.on["C"] {
		t.Error("the recovery has found no backups")
	}
}

// An attacker who makes the S3 gateway use the old key is noticed.
func TestEndpointWithOldKey(t *testing.T) {
	w := newKeySimulation(t)
	for _, step := range []string{"A saves", "A prints", "A uses", "A seals"} {
		w.step(step)
	}
	target := w.open("A").Targets()[0]
	_, err := target.Backend().Put(t.Context(), "endpoint/"+w.paperKeys[0].Repository(target.State().ID).RepositoryID().String(), strings.NewReader("x"), 1, upstream.PutOptions{})
	w.must(err)
	if _, err := endpoint.ResolveKeys(t.Context(), target); err != nil || !target.BackupKeys().EndpointUsesOld() {
		t.Errorf("the old key is not noticed: %v", err)
	}
}

// Without its claim, the objects of an old key are still found.
func TestEndpointWithLostClaim(t *testing.T) {
	w := newKeySimulation(t)
	for _, step := range []string{"A saves", "A prints", "A uses", "A seals"} {
		w.step(step)
	}
	target := w.open("A").Targets()[0]
	old := w.paperKeys[0].Repository(target.State().ID).RepositoryID()
	_, err := target.Backend().Put(t.Context(), "s3/"+old.String()+"/b/k", strings.NewReader("x"), 1, upstream.PutOptions{})
	w.must(err)

	keys, err := endpoint.ResolveKeys(t.Context(), target)
	w.must(err)
	if keys.RepositoryID() != old {
		t.Errorf("the gateway uses %s, but the objects are in %s", keys.RepositoryID(), old)
	}
}

// A part of the first backup with a new key is not restored, and the next key deletes it.
func TestUnfinishedFirstBackup(t *testing.T) {
	w := newKeySimulation(t)
	for _, step := range []string{"A saves", "A prints", "A uses", "A seals"} {
		w.step(step)
	}
	target := w.open("A").Targets()[0]
	repos, err := target.Repositories().Writable(t.Context())
	w.must(err)
	parts := func() (all []*snapshot.Snapshot) {
		all, err := repos[0].Snapshots(t.Context())
		w.must(err)
		return all
	}

	// Stopping a backup races with its completion, so a complete one is replaced with a checkpoint of the same files.
	complete, _, err := repos[0].Backup(t.Context(), backup.BackupOptions{Input: target.Machine.BackupInput(target.Machine.Settings.Folders[0]), SkipUnchanged: true})
	w.must(err)
	w.must(repos[0].Drop(t.Context(), parts()...))
	publisher, err := repos[0].NewPublisher(t.Context())
	w.must(err)
	w.must(publisher.Save(t.Context(), &snapshot.Snapshot{
		Time: publisher.Start(time.Time{}), End: time.Now(), Incomplete: true,
		Host: complete.Host, Source: complete.Source, Path: complete.Path, Root: complete.Root, Settings: complete.Settings,
	}))
	if all := parts(); len(all) != 1 || !all[0].Incomplete {
		t.Fatalf("want only a checkpoint, got %v", all)
	}

	if h, err := catalog.Open(t.Context(), target.Machine, catalog.Query{}); err != nil || len(h.Primary.Snapshots) != 1 || h.Primary.Snapshots[0].Incomplete {
		t.Errorf("got %+v, %v", h, err)
	}
	for _, step := range []string{"A prints", "A uses", "A seals"} {
		w.step(step)
	}
	if left := parts(); len(left) > 0 {
		t.Errorf("the key in between still has %v", left)
	}
}
