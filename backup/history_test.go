package backup

import (
	"context"
	"fmt"
	"strings"

	"coffer/backup/scan"
	"coffer/backup/tree"
)

// changeOne changes a file below dir, and adds file number i next to it. place selects the directory.
func changeOne(ctx context.Context, r *Repo, in *scan.Intake, dir *tree.Entry, i, place int) error {
	entries, err := r.Store.Dir(ctx, dir.Subtree)
	if err != nil {
		return err
	}
	e := &entries[place%len(entries)]
	if e.Type == tree.Dir {
		if err := changeOne(ctx, r, in, e, i, place/len(entries)); err != nil {
			return err
		}
		return in.Dir(dir, entries)
	}
	fresh := tree.Entry{Name: fmt.Sprintf("new%06d", i), Type: tree.File, Mode: 0o644} // sorts after "file"
	for _, e := range []*tree.Entry{e, &fresh} {
		e.Size, e.Mtime.Sec = -1, e.Mtime.Sec+1
		if err := in.File(e, strings.NewReader(fmt.Sprint("version ", i))); err != nil {
			return err
		}
	}
	return in.Dir(dir, append(entries, fresh))
}
