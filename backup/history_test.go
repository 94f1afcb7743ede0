package backup

import (
	"context"
	"fmt"
	"strings"
	"time"

	"coffer/backup/scan"
	"coffer/backup/tree"
)

// makeHistory adds n snapshots to a repository, an hour apart. Each has one changed file and one new file. makeHistory
// writes the same objects as a backup, but does not compare all files. The benchmark in bench/backup calls it.
func makeHistory(ctx context.Context, r *Repo, n int) error {
	last, err := r.Find(ctx, "latest", "")
	if err != nil {
		return err
	}
	p, err := r.Begin(ctx)
	if err != nil {
		return err
	}
	root := last.Root
	for i := range n {
		in := scan.NewIntake(ctx, r.Store)
		in.Fail(changeOne(ctx, r, in, &root, i, i))
		if err := in.Finish(); err != nil {
			return err
		}
		s := *last
		s.Name, s.Time, s.Root = [16]byte{}, last.Time.Add(time.Duration(i-n)*time.Hour), root
		if err := p.Publish(ctx, &s); err != nil {
			return err
		}
	}
	return nil
}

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
