//go:build unix

package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testbackend"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// mixedRepo is a repository that this release shares with a later one.
type mixedRepo struct {
	*backup.Repo
	t       *testing.T
	config  backup.Config
	options backup.BackupOptions
	last    *snapshot.Snapshot
}

// newMixedRepo makes two backups, and forgets the first one. So a prune has something to delete.
func newMixedRepo(t *testing.T) *mixedRepo {
	keys := seal.NewKey().Keys(seal.NewID())
	r := &mixedRepo{
		t:       t,
		config:  backup.Config{Backend: testbackend.New(), Keys: keys, StateDir: t.TempDir()},
		options: backup.BackupOptions{Source: "files", Path: t.TempDir(), SkipUnchanged: true},
	}
	r.reopen()

	var err error
	for _, text := range []string{"first", "second"} {
		testfiles.Write(t, r.options.Path, "file", []byte(text))
		r.last, _, err = r.Backup(t.Context(), r.options)
		testfiles.Must(t, err)
	}
	_, err = r.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{r.last.Parent}})
	testfiles.Must(t, err)
	return r
}

func (r *mixedRepo) reopen() {
	repo, err := backup.Open(r.config)
	testfiles.Must(r.t, err)
	r.Repo = repo
}

// addNewer returns the newer backup. If this release cannot read the snapshot, it has only its ID.
func (r *mixedRepo) addNewer(formatChange backuptest.FormatChange) *snapshot.Snapshot {
	id, err := backuptest.WriteNewer(r.t.Context(), r.Repo, r.last, formatChange)
	testfiles.Must(r.t, err)
	r.reopen()

	all, err := r.Snapshots(r.t.Context())
	if err != nil {
		r.wantNewer("list", err)
		return &snapshot.Snapshot{ID: id}
	}
	return all[len(all)-1]
}

func (r *mixedRepo) put(name string, data []byte) {
	_, err := r.config.Backend.Put(r.t.Context(), name, bytes.NewReader(data), int64(len(data)), upstream.PutOptions{})
	testfiles.Must(r.t, err)
}

func (r *mixedRepo) objects(prefix string) (names []string) {
	testfiles.Must(r.t, r.config.Backend.List(r.t.Context(), prefix, "", func(i upstream.Info) error {
		names = append(names, i.Name)
		return nil
	}))
	return names
}

func (r *mixedRepo) wantNewer(action string, err error) {
	r.t.Helper()
	if !errors.Is(err, report.ErrVersion) || report.IsLost(err) || errors.Is(err, snapshot.ErrBadSnapshot) {
		r.t.Errorf("%s: got %v, want only ErrVersion", action, err)
	}
}

// wantUnchanged tries a prune and a repair.
func (r *mixedRepo) wantUnchanged() {
	r.t.Helper()
	before := r.objects("")
	_, err := r.Prune(r.t.Context(), maintenance.PruneOptions{Immediate: true})
	r.wantNewer("prune", err)
	_, err = r.Repair(r.t.Context(), maintenance.RepairOptions{ReadData: true, GiveUp: true})
	r.wantNewer("repair", err)

	if after := r.objects(""); !slices.Equal(before, after) {
		r.t.Errorf("the objects were %q, and are %q", before, after)
	}
}

func eachFormatChange(t *testing.T, test func(*testing.T, *mixedRepo, backuptest.FormatChange)) {
	for _, formatChange := range backuptest.FormatChanges {
		t.Run(string(formatChange), func(t *testing.T) { test(t, newMixedRepo(t), formatChange) })
	}
}

func TestNewerStopsMaintenance(t *testing.T) {
	need.Slow(t)
	eachFormatChange(t, func(t *testing.T, r *mixedRepo, formatChange backuptest.FormatChange) {
		r.addNewer(formatChange)
		result, err := r.Check(t.Context(), maintenance.CheckOptions{ReadData: true})
		r.wantNewer("check", err)
		if len(result.Problems) > 0 {
			t.Errorf("the check reports damage: %v", result.Problems)
		}
		r.wantUnchanged()

		// Real damage is not given up either.
		damaged := store.TombstoneDir + pack.Name{1}.String()
		r.put(damaged, []byte("damaged"))
		_, err = r.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
		r.wantNewer("repair with damage", err)
		if len(r.objects(damaged)) == 0 {
			t.Error("the repair has deleted a tombstone")
		}
	})
}

// A newer coffer has stored a pack, but no index object yet.
func TestNewerPackStopsMaintenance(t *testing.T) {
	r := newMixedRepo(t)
	name := store.PackName(pack.Name{1})
	r.put(name, r.config.Keys.Seal(name, []byte("\x00\x00\x00\x00cpk2")))
	_, err := r.Check(t.Context(), maintenance.CheckOptions{})
	r.wantNewer("check", err)
	r.wantUnchanged()

	// Real damage is not given up either.
	r.put(store.TombstoneDir+pack.Name{1}.String(), []byte("damaged"))
	before := r.objects("")
	_, err = r.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	r.wantNewer("repair with damage", err)
	if after := r.objects(""); !slices.Equal(before, after) {
		t.Errorf("the objects were %q, and are %q", before, after)
	}
}

// A killed backup may leave a torn pack that nothing needs.
func TestUnindexedTornPackIsNoProblem(t *testing.T) {
	r := newMixedRepo(t)
	r.put(store.PackName(pack.Name{1}), []byte("torn"))
	result, err := r.Check(t.Context(), maintenance.CheckOptions{})
	if err != nil || len(result.Problems) > 0 || result.Unindexed != 1 {
		t.Errorf("check: %+v, %v", result, err)
	}
}

func TestNewerIsNotForgotten(t *testing.T) {
	for _, formatChange := range []backuptest.FormatChange{backuptest.WriteVersion, backuptest.ReadVersion} {
		r := newMixedRepo(t)
		newer := r.addNewer(formatChange)
		for _, o := range []snapshot.ForgetOptions{{IDs: []string{newer.ID}}, {Keep: snapshot.Retention{Last: 1}}} {
			_, err := r.Forget(t.Context(), o)
			r.wantNewer("forget", err)
		}
	}
}

// addForgottenNewer returns the ID of a newer backup that an attacker has forgotten before this machine saw it.
func (r *mixedRepo) addForgottenNewer(formatChange backuptest.FormatChange) string {
	id, err := backuptest.WriteNewer(r.t.Context(), r.Repo, r.last, formatChange)
	testfiles.Must(r.t, err)
	name, err := pack.ParseName(id)
	testfiles.Must(r.t, err)
	testfiles.Must(r.t, r.WriteTombstone(r.t.Context(), []pack.Name{name}, nil))
	r.reopen()
	return id
}

func TestForgottenNewerIsNotPruned(t *testing.T) {
	for _, formatChange := range []backuptest.FormatChange{backuptest.WriteVersion, backuptest.ReadVersion} {
		r := newMixedRepo(t)
		object := store.SnapshotDir + r.addForgottenNewer(formatChange)
		before := r.objects("")
		_, err := r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true, ProtectDeleted: true})
		r.wantNewer("prune", err)
		if after := r.objects(""); !slices.Equal(before, after) {
			t.Errorf("%s: the objects were %q, and are %q", formatChange, before, after)
		}

		// The user may delete a planted snapshot by hand.
		testfiles.Must(t, r.config.Backend.Delete(t.Context(), object))
		_, err = r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true, ProtectDeleted: true})
		testfiles.Must(t, err)
	}
}

// To get rid of a planted directory, the user forgets its backup. A damaged snapshot goes the same way.
func TestForgettingLetsPruneContinue(t *testing.T) {
	r := newMixedRepo(t)
	planted := r.addNewer(backuptest.EntryFlag)
	damaged := pack.Name{1}.String()
	r.put(store.SnapshotDir+damaged, []byte("damaged"))
	_, err := r.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{planted.ID, damaged}})
	testfiles.Must(t, err)

	_, err = r.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
	if left := r.objects(store.SnapshotDir); err != nil || len(left) != 1 {
		t.Errorf("the prune has left %q: %v", left, err)
	}
}

func TestNewerIsNotCopied(t *testing.T) {
	need.Slow(t)
	eachFormatChange(t, func(t *testing.T, r *mixedRepo, formatChange backuptest.FormatChange) {
		r.addNewer(formatChange)
		originals, listErr := r.Originals(t.Context(), false)
		result, err := backup.Import(t.Context(), r.Manager, newMixedRepo(t).Manager, originals, nil)
		r.wantNewer("import", errors.Join(listErr, err))
		if len(result.Snapshots) != 1 && formatChange != backuptest.TombstoneFormat {
			t.Errorf("%d backups were copied, want only the old one", len(result.Snapshots))
		}
	})
}

func TestBackupAfterNewer(t *testing.T) {
	need.Slow(t)
	eachFormatChange(t, func(t *testing.T, r *mixedRepo, formatChange backuptest.FormatChange) {
		r.addNewer(formatChange)
		s, _, err := r.Backup(t.Context(), r.options)
		if formatChange == backuptest.TombstoneFormat {
			// The tombstone may name the data of this backup.
			r.wantNewer("backup", err)
			return
		}
		testfiles.Must(t, err)

		if s.ID == r.last.ID {
			t.Error("no snapshot was made, so the last one has other files than the source")
		}
		if formatChange == backuptest.WriteVersion && s.Parent != r.last.ID {
			t.Errorf("the parent is %q, want %s", s.Parent, r.last.ID)
		}
		result, err := r.Restore(t.Context(), s, restore.Options{To: t.TempDir()})
		if err != nil || result.Files != 1 || len(result.Failed) > 0 {
			t.Errorf("restore: %+v, %v", result, err)
		}
	})
}

// A restore skips unknown keys and attributes without a warning. A new version of the snapshot would lose the keys.
func TestNewerWriteVersion(t *testing.T) {
	r := newMixedRepo(t)
	newer := r.addNewer(backuptest.WriteVersion)
	result, err := r.Restore(t.Context(), newer, restore.Options{To: t.TempDir()})
	if err != nil || result.Files != 1 || len(result.Failed)+len(result.Warnings) > 0 {
		t.Errorf("restore: %+v, %v", result, err)
	}
	if letter, err := r.Stat(t.Context(), newer, "/letter"); err != nil || len(letter.Xattrs) > 0 {
		t.Errorf("stat: %+v, %v", letter, err)
	}

	testfiles.Must(t, r.Drop(t.Context(), newer))
	_, err = r.Unforget(t.Context(), []string{newer.ID})
	r.wantNewer("undo", err)
}

func TestUndoAsksForNewer(t *testing.T) {
	r := newMixedRepo(t)
	id := r.addForgottenNewer(backuptest.ReadVersion)
	_, err := r.Unforget(t.Context(), []string{id[:8]})
	r.wantNewer("undo", err)

	// Other backups still come back.
	_, err = r.Unforget(t.Context(), []string{r.last.Parent})
	testfiles.Must(t, err)
}

// The prune of a newer coffer has moved all chunks to packs that only a newer index object describes.
func TestNewerIndexHasMovedChunks(t *testing.T) {
	r := newMixedRepo(t)
	old := r.objects(store.PackDir)
	r.addNewer(backuptest.IndexFormat)
	testfiles.Must(t, upstream.DeleteAll(t.Context(), r.config.Backend, old))

	_, err := r.Stat(t.Context(), r.last, "/file")
	r.wantNewer("stat", err)
	_, _, err = r.Backup(t.Context(), r.options)
	testfiles.Must(t, err)
}

func TestFlippedVersionIsNotNewer(t *testing.T) {
	r := newMixedRepo(t)
	name := r.objects(store.TombstoneDir)[0]
	sealed, err := r.Store.Fetch(t.Context(), name)
	testfiles.Must(t, err)
	sealed[8] ^= 2
	r.put(name, sealed)
	r.reopen()

	_, err = r.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	testfiles.Must(t, err)
	_, _, err = r.Backup(t.Context(), r.options)
	testfiles.Must(t, err)
}

// A later writer may cut a file anywhere, and pad a pack to any length.
func TestNewerCutsAndPadding(t *testing.T) {
	r := newMixedRepo(t)
	for _, padding := range []int{0, 77_777} {
		data := fmt.Append(nil, "padded with ", padding)
		file := tree.Entry{Name: "file", Type: tree.File, Size: int64(len(data))}
		var segment pack.Segment
		for piece := range slices.Chunk(data, 3) {
			file.Content = append(file.Content, r.Store.Sum(piece))
			segment.Chunks = append(segment.Chunks, pack.Chunk{ID: r.Store.Sum(piece), Len: uint32(len(piece))})
		}

		// The directory is in a segment for the data of files.
		node := tree.EncodeEntry(&file)
		segment.Chunks = append(segment.Chunks, pack.Chunk{ID: r.Store.Sum(node), Len: uint32(len(node))})
		segment.Stored = uint32(segment.Plain())
		manifest := &pack.Manifest{Name: pack.NewName(nil), Segments: []pack.Segment{segment}}
		manifest.Size = segment.Stored + uint32(padding+len(manifest.Trailer()))
		name := store.PackName(manifest.Name)
		r.put(name, r.config.Keys.Seal(name, slices.Concat(data, node, make([]byte, padding), manifest.Trailer())))

		// The repair adds the pack to the index.
		repaired, err := r.Repair(t.Context(), maintenance.RepairOptions{ReadData: true})
		if err != nil || repaired.IndexedPacks != 1 || len(repaired.DamagedPacks) > 0 {
			t.Fatalf("repair: %+v, %v", repaired, err)
		}

		s := &snapshot.Snapshot{Root: tree.Entry{Type: tree.Dir, Subtree: r.Store.Sum(node)}}
		content, err := r.ReadFile(t.Context(), s, "/file")
		testfiles.Must(t, err)
		if got, err := io.ReadAll(content); err != nil || !bytes.Equal(got, data) {
			t.Errorf("got %q, %v", got, err)
		}
	}
}

// staleIndex still lists a deleted index object. The file of another one has a damaged tail.
type staleIndex struct {
	upstream.Backend
	damaged string
}

func (b staleIndex) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if prefix == store.IndexDir {
		if err := fn(upstream.Info{Name: prefix + pack.Name{15: 1}.String(), Size: 500}); err != nil {
			return err
		}
	}
	return b.Backend.List(ctx, prefix, after, fn)
}

func (b staleIndex) Head(ctx context.Context, name string) (upstream.Info, error) {
	if name == b.damaged {
		return upstream.Info{}, upstream.ErrDamaged
	}
	return b.Backend.Head(ctx, name)
}

// No repair replaces a damaged tail, so it must not stop a reader.
func TestDamagedTailInStaleList(t *testing.T) {
	r := newMixedRepo(t)
	r.config.Backend = staleIndex{r.config.Backend, r.objects(store.IndexDir)[0]}
	r.reopen()
	testfiles.Must(t, r.Store.Refresh(t.Context()))
}
