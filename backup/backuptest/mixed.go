package backuptest

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"coffer/backup"
	"coffer/backup/internal/pack"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/testbackend"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// MixedRepo is a repository that this release shares with a later one.
type MixedRepo struct {
	*backup.Repo
	t       *testing.T
	Config  backup.Config
	Options backup.BackupOptions
	Last    *snapshot.Snapshot
}

// NewMixedRepo makes two backups and forgets the first, so that a prune has something to delete.
func NewMixedRepo(t *testing.T) *MixedRepo {
	keys := seal.NewKey().Keys(seal.NewID())
	r := &MixedRepo{
		t:       t,
		Config:  backup.Config{Backend: testbackend.New(), Keys: keys, StateDir: t.TempDir()},
		Options: backup.BackupOptions{Source: "files", Path: t.TempDir(), SkipUnchanged: true},
	}
	r.Reopen()

	var err error
	for _, text := range []string{"first", "second"} {
		testfiles.Write(t, r.Options.Path, "file", []byte(text))
		r.Last, _, err = r.Backup(t.Context(), r.Options)
		testfiles.Must(t, err)
	}
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{r.Last.Parent}})
	testfiles.Must(t, err)
	return r
}

// Reopen forgets what is in memory, like a new process.
func (r *MixedRepo) Reopen() {
	repo, err := backup.Open(r.Config)
	testfiles.Must(r.t, err)
	r.Repo = repo
}

// AddNewer returns the newer backup. If this release cannot read the snapshot, it has only its ID.
func (r *MixedRepo) AddNewer(formatChange FormatChange) *snapshot.Snapshot {
	id, err := WriteNewer(r.t.Context(), r.Repo, r.Last, formatChange)
	testfiles.Must(r.t, err)
	r.Reopen()

	all, err := r.Snapshots(r.t.Context())
	if err != nil {
		r.WantNewer("list", err)
		return &snapshot.Snapshot{ID: id}
	}
	return all[len(all)-1]
}

// Put writes an object directly to the backend.
func (r *MixedRepo) Put(name string, data []byte) {
	_, err := r.Config.Backend.Put(r.t.Context(), name, bytes.NewReader(data), int64(len(data)), upstream.PutOptions{})
	testfiles.Must(r.t, err)
}

// Objects returns the names of the objects that start with prefix.
func (r *MixedRepo) Objects(prefix string) (names []string) {
	testfiles.Must(r.t, r.Config.Backend.List(r.t.Context(), prefix, "", func(i upstream.Info) error {
		names = append(names, i.Name)
		return nil
	}))
	return names
}

// WantNewer fails the test unless err asks for a newer release without reporting damage.
func (r *MixedRepo) WantNewer(action string, err error) {
	r.t.Helper()
	if !errors.Is(err, report.ErrVersion) || report.IsLost(err) || errors.Is(err, snapshot.ErrBadSnapshot) {
		r.t.Errorf("%s: got %v, want only ErrVersion", action, err)
	}
}

// WantUnchanged fails the test unless a prune and a repair both refuse to run and change nothing.
func (r *MixedRepo) WantUnchanged() {
	r.t.Helper()
	before := r.Objects("")
	_, err := r.Prune(r.t.Context(), maintenance.PruneOptions{Immediate: true})
	r.WantNewer("prune", err)
	_, err = r.Repair(r.t.Context(), maintenance.RepairOptions{ReadData: true, GiveUp: true})
	r.WantNewer("repair", err)

	if after := r.Objects(""); !slices.Equal(before, after) {
		r.t.Errorf("the objects were %q, and are %q", before, after)
	}
}

// EachFormatChange runs test as a subtest for each of [FormatChanges], with a new repository each time.
func EachFormatChange(t *testing.T, test func(*testing.T, *MixedRepo, FormatChange)) {
	for _, formatChange := range FormatChanges {
		t.Run(string(formatChange), func(t *testing.T) { test(t, NewMixedRepo(t), formatChange) })
	}
}

// AddForgottenNewer returns the ID of a newer backup that an attacker has forgotten before this machine saw it.
func (r *MixedRepo) AddForgottenNewer(formatChange FormatChange) string {
	id, err := WriteNewer(r.t.Context(), r.Repo, r.Last, formatChange)
	testfiles.Must(r.t, err)
	name, err := pack.ParseName(id)
	testfiles.Must(r.t, err)
	testfiles.Must(r.t, r.WriteTombstone(r.t.Context(), []pack.Name{name}, nil))
	r.Reopen()
	return id
}
