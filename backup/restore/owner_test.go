//go:build unix

package restore

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"coffer/backup/report"
	"coffer/test/need"
)

// A restore says who owns the files of an account that this machine does not have. The test must run as root.
func TestNewOwners(t *testing.T) {
	need.Root(t)
	const daemon, free = 1, 54321
	for _, tt := range []struct {
		name     string
		id       uint32
		user     string // in the backup
		sentence string
	}{
		{"same user", daemon, "daemon", ""},
		{"same name with another number", free, "daemon", ""},
		{"same number without a name", free, "", ""},
		{"number of somebody else", daemon, "retiree", "The restored files of the user retiree now belong to you (root)."},
		{"number of nobody", free, "retiree", "The restored files of the user retiree keep the ID 54321, " +
			"but this computer has no such user. Create retiree with this ID."},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			diary := filepath.Join(f.dir, "diary")
			must(t, os.WriteFile(diary, []byte("dear"), 0o600))
			must(t, os.Chown(diary, int(tt.id), int(tt.id)))
			f.backup()
			must(t, os.Remove(diary))
			f.saved.Users = map[uint32]string{tt.id: tt.user}
			f.saved.Groups = f.saved.Users

			var got []string
			for _, o := range f.restore().NewOwners {
				got = append(got, o.String())
			}
			want := slices.DeleteFunc([]string{tt.sentence}, func(s string) bool { return s == "" })
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

// A service often has different IDs for its user and its group. The test must run as root.
func TestMissingGroupWithAnotherID(t *testing.T) {
	need.Root(t)
	const uid, gid = 54321, 54329
	f := newFixture(t)
	must(t, os.Chown(f.dir, uid, gid))
	f.backup()
	f.saved.Users = map[uint32]string{uid: "jelly"}
	f.saved.Groups = map[uint32]string{gid: "jelly"}

	got := f.restore(func(o *Options) { o.To = filepath.Join(t.TempDir(), "copy") }).NewOwners
	want := []report.NewOwner{
		{Was: "jelly", Now: "54321", NoAccount: true},
		{Was: "jelly", Now: "54329", NoAccount: true, Group: true},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// The folder of the backup gets its owner by name, like the files in it. The test must run as root.
func TestOwnerOfTopFolder(t *testing.T) {
	need.Root(t)
	const daemon, free = 1, 54321
	f := newFixture(t)
	must(t, os.Chown(f.dir, free, 0))
	f.backup()
	restore := func(user string) (owner uint32, changes []report.NewOwner) {
		to := filepath.Join(t.TempDir(), "copy")
		f.saved.Users = map[uint32]string{free: user}
		changes = f.restore(func(o *Options) { o.To = to }).NewOwners
		info, err := os.Stat(to)
		must(t, err)
		return info.Sys().(*syscall.Stat_t).Uid, changes
	}

	if owner, changes := restore("daemon"); owner != daemon || len(changes) > 0 {
		t.Errorf("the folder of daemon belongs to %d; new owners: %v", owner, changes)
	}
	if _, changes := restore("retiree"); len(changes) != 1 || changes[0].Was != "retiree" {
		t.Errorf("new owners of the folder of an unknown user: %v", changes)
	}
}

// A copy of one file says nothing about the owner of its folder, which is not restored. The test must run as root.
func TestOwnerOfStrippedFolder(t *testing.T) {
	need.Root(t)
	const free = 54321
	f := newFixture(t)
	f.write(map[string]string{"shared/diary": "dear"})
	must(t, os.Chown(filepath.Join(f.dir, "shared"), free, 0))
	f.backup()
	f.saved.Users = map[uint32]string{free: "anna"}

	got := f.restore(func(o *Options) {
		o.To = t.TempDir()
		o.Paths = []string{"shared/diary"}
		o.Strip = true
	})
	if got.Files != 1 || len(got.NewOwners) > 0 {
		t.Errorf("%d files; new owners: %v", got.Files, got.NewOwners)
	}
}
