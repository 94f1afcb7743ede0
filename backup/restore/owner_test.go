package restore

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// A restore says who owns the files of an account that this machine does not have. The test must run as root.
func TestNewOwners(t *testing.T) {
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
		{"number of somebody else", daemon, "anna", "The restored files of the user anna now belong to you (root)."},
		{"number of nobody", free, "anna", "The restored files of the user anna now belong to the user 54321."},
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
