//go:build !js

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/backup/snapshot"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/test/testmount"
	"coffer/test/testuser"
	"coffer/upstream/folder"
)

// keyedDisk is the backup disk of one machine, which may replace its key.
type keyedDisk struct {
	*testing.T
	backend  *folder.Backend
	target   seal.ID
	state    string
	journal  change.Journal
	keys     []seal.Key // newest first
	repo     *backup.Repo
	managers []*snapshot.Manager // of the earlier keys
}

func newKeyedDisk(t *testing.T) *keyedDisk {
	b, err := folder.Create(t.TempDir())
	testfiles.Must(t, err)
	t.Cleanup(func() { b.Close() })

	d := &keyedDisk{T: t, backend: b, target: seal.NewID(), state: t.TempDir(), journal: change.Journal{Dir: t.TempDir()}}
	d.replaceKey()
	return d
}

func (d *keyedDisk) replaceKey() {
	if d.repo != nil {
		d.managers = append(d.managers, d.repo.Manager)
	}
	d.keys = append([]seal.Key{seal.NewKey()}, d.keys...)
	keys := d.keys[0].Repository(d.target)

	var err error
	d.repo, err = backup.Open(backup.Config{Backend: keyring.Repository(d.backend, keys.RepositoryID()), Keys: keys, StateDir: d.state})
	testfiles.Must(d, err)
}

func (d *keyedDisk) backUp(path string, sources ...string) {
	detector := &change.DetectorConfig{Journal: d.journal, Others: func() []*snapshot.Manager { return d.managers }}
	_, _, err := d.repo.Backup(d.Context(), backup.BackupOptions{Source: path, Path: path, Host: "vm", Sources: sources, Detector: detector})
	testfiles.Must(d, err)
}

// restore runs the restore with all keys, and returns its destination, its notes and its error.
func (d *keyedDisk) restore() (to, notes string, err error) {
	all, err := openBackups(d.Context(), d.backend, d.keys...)
	testfiles.Must(d, err)
	to = d.TempDir()
	return to, strings.Join(all.notes, " "), new(restorer).restore(d.Context(), all, to)
}

func wantFile(t *testing.T, want string, path ...string) {
	t.Helper()
	if got, err := os.ReadFile(filepath.Join(path...)); string(got) != want {
		t.Errorf("%s: got %q, %v, want %q", filepath.Join(path...), got, err, want)
	}
}

// The key was replaced, and only the outer folder has a backup with the new one.
func TestNestedFoldersWithDifferentKeys(t *testing.T) {
	d := newKeyedDisk(t)
	outer := t.TempDir()
	inner := filepath.Join(outer, "work")
	testfiles.Write(t, inner, "thesis", "june")
	d.backUp(inner, outer, inner)
	d.replaceKey()
	d.backUp(outer, outer, inner)

	to, notes, err := d.restore()
	testfiles.Must(t, err)
	wantFile(t, "june", to, "vm", inner, "thesis")
	wantFile(t, "june", to, "vm 2", inner, "thesis")
	if !strings.Contains(notes, `under "vm 2"`) {
		t.Errorf("the notes do not explain the second copy: %q", notes)
	}
}

// Two disks go missing, one after the other. The user gets the files of both, whether or not the key changes in between.
func TestTwoMissingDisks(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	for _, newKeys := range []bool{false, true} {
		d := newKeyedDisk(t)
		files := t.TempDir()
		cards := []string{filepath.Join(files, "card1"), filepath.Join(files, "card2")}
		for _, card := range cards {
			testfiles.Must(t, os.Mkdir(card, 0o700))
			testfiles.Must(t, testmount.Mount("tmpfs", card, "tmpfs", 0, ""))
			testfiles.Write(t, card, "video", card)
		}
		d.backUp(files)
		for _, card := range cards {
			testfiles.Must(t, testmount.Unmount(card, 0))
			if newKeys {
				d.replaceKey()
			}
			d.backUp(files)
		}

		to, _, err := d.restore()
		if (err != nil) != newKeys {
			t.Errorf("with new keys: %v; the restore returns %v", newKeys, err)
		}
		if newKeys {
			to = filepath.Join(to, "Newer files")
		}
		for _, card := range cards {
			wantFile(t, card, to, "vm", card, "video")
		}
	}
}

// A disk inside the folder was unmounted before the first backup with a new key.
func TestMissingDisk(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	d, files := newKeyedDisk(t), t.TempDir()
	card := filepath.Join(files, "card")
	testfiles.Must(t, os.Mkdir(card, 0o700))
	testfiles.Must(t, testmount.Mount("tmpfs", card, "tmpfs", 0, ""))
	testfiles.Write(t, files, "notes", "one")
	testfiles.Write(t, card, "video", "holiday")
	d.backUp(files)
	testfiles.Must(t, testmount.Unmount(card, 0))
	d.replaceKey()
	d.backUp(files)

	to, _, err := d.restore()
	if err == nil {
		t.Error("the restore succeeds although the folder lacks the disk's files")
	}
	if got, err := os.ReadFile(filepath.Join(to, "Newer files", "vm", card, "video")); string(got) != "holiday" {
		t.Errorf("with both keys: got %q, %v", got, err)
	}

	all, err := openBackups(t.Context(), d.backend, d.keys[0])
	testfiles.Must(t, err)
	err = new(restorer).restore(t.Context(), all, t.TempDir())
	if gaps := strings.Join(all.gaps, " "); err == nil || !strings.Contains(gaps, "not mounted") {
		t.Errorf("without the old backup: got %v and the warnings %q", err, gaps)
	}
}
