//go:build unix

package restore

import (
	"maps"
	"strings"
	"testing"
)

// Files whose names contain "work" are later work, and the folder "Later" may already have older versions.
func TestLaterWork(t *testing.T) {
	type files = map[string]string
	tests := []struct {
		name        string
		now, want   files
		later, kept int // the files that are reported as moved there
	}{
		{
			name: "changed files",
			now:  files{"work": "new", "doc": "noise"},
			want: files{"Later/work": "new", "Replaced/TIME/doc": "noise"}, later: 1, kept: 1,
		},
		{
			name: "whole folders",
			now:  files{"a/work": "1", "a/b/work": "2", "c/x": "3", "c/d/y": "4"},
			want: files{"Later/a/work": "1", "Later/a/b/work": "2", "Replaced/TIME/c/x": "3", "Replaced/TIME/c/d/y": "4"}, later: 2, kept: 2,
		},
		{
			name: "a mixed folder",
			now:  files{"a/work": "1", "a/x": "2", "a/b/work": "3", "a/b/y": "4"},
			want: files{"Later/a/work": "1", "Later/a/b/work": "3", "Replaced/TIME/a/x": "2", "Replaced/TIME/a/b/y": "4"}, later: 2, kept: 2,
		},
		{
			name: "an older version gives way",
			now:  files{"work": "3", "a/work": "3", "Later/work": "2", "Later/a/work": "2", "Later/a/draft": "1"},
			want: files{"Later/work": "3", "Later/a/work": "3", "Later/a/draft": "1",
				"Replaced/TIME/Later/work": "2", "Replaced/TIME/Later/a/work": "2"}, later: 2, kept: 2,
		},
		{
			name: "a file gives way to a folder",
			now:  files{"a/work": "2", "Later/a": "1"},
			want: files{"Later/a/work": "2", "Replaced/TIME/Later/a": "1"}, later: 1, kept: 1,
		},
		{
			name: "an older log gives way with its database",
			now:  files{"work.db": "2", "work.db-shm": "2", "Later/work.db": "1", "Later/work.db-wal": "1"},
			want: files{"Later/work.db": "2", "Later/work.db-shm": "2",
				"Replaced/TIME/Later/work.db": "1", "Replaced/TIME/Later/work.db-wal": "1"}, later: 2, kept: 2,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			saved := files{"work": "saved", "doc": "saved"}
			f.write(saved)
			f.backup()
			f.write(tt.now)
			before := f.files()

			rep := f.restore(func(o *Options) {
				o.Exact = true
				o.Later = "Later"
				o.IsLater = func(path string) bool { return strings.Contains(path, "work") && !strings.HasPrefix(path, "Later") }
				o.Excluded = func(path string, _ bool, _ int64) bool { return path == "Later" }
			})
			maps.Copy(saved, tt.want)
			f.want(saved)

			all := 0
			for _, n := range rep.KeptIn {
				all += n
			}
			if later := rep.KeptIn[f.dir+"/Later"]; later != tt.later || all-later != tt.kept {
				t.Errorf("the counts are %v", rep.KeptIn)
			}

			if missing, err := MissingOriginals(f.undoLog); len(missing) > 0 || err != nil {
				t.Errorf("an undo would miss %q, %v", missing, err)
			}
			f.undo(0)
			f.want(before)
		})
	}
}
