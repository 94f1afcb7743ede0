package appbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// RestoreFiles downloads the files postponed by [RestoreOptions.PostponeFiles], if any. It requires state [On]. Files
// appear atomically, the small ones first. The call can be canceled to make way for [Backup.Run], and the next one
// continues where it stopped, also within a file.
//
// It returns [ErrDamaged] if some files are missing from the drive. With acceptDamage, which needs the user's
// consent, it restores the files that are available and abandons the others.
func (b *Backup) RestoreFiles(ctx context.Context, acceptDamage bool) error {
	return b.do(ctx, On, func(c *call, ctx context.Context) error {
		if !c.filesPending() {
			return nil
		}
		if err := c.openRepo(); err != nil {
			return err
		}

		// A wrong drive would look like the loss of all files, which acceptDamage must not accept.
		if err := c.checkOwner(ctx); err != nil {
			return err
		}

		// The old phone may delete the snapshot until it learns of the takeover.
		if c.TokenPending {
			if err := cmp.Or(c.tryPutToken(ctx), c.save()); err != nil {
				return err
			}
		}
		s, err := c.pendingSnapshot(ctx, acceptDamage)
		if err == nil {
			_, err = c.restoreFiles(ctx, s, acceptDamage)
		}
		if acceptDamage && err != nil && codeOf(err) == ErrDamaged {
			err = ctx.Err()
		}
		if err != nil {
			return err
		}

		c.PendingRestore = position{}
		return c.save()
	})
}

func (s *state) filesPending() bool { return s.PendingRestore.Token != "" }

// pendingSnapshot returns the snapshot from which to finish a postponed restore. It matches by phone and timestamp,
// because a repair changes snapshot IDs.
//
// If that snapshot is not listed, it uses this phone's newest complete snapshot, which also has the files. Any other
// may lack some of them, so only acceptDamage allows a later one of the old phone, or else the newest from any phone.
func (c *call) pendingSnapshot(ctx context.Context, acceptDamage bool) (*snapshot.Snapshot, error) {
	all, err := c.repo.Snapshots(ctx)
	if err != nil && !isDamage(err) {
		return nil, err
	}

	var whole, later, newest *snapshot.Snapshot
	isNewer := func(s, than *snapshot.Snapshot) bool { return than == nil || positionOf(s).after(positionOf(than)) }
	for _, s := range all {
		if s.Incomplete || tokenOf(s) == "" {
			continue
		}
		if tokenOf(s) == c.PendingRestore.Token && s.Order().Equal(c.PendingRestore.Order) {
			return s, nil
		}
		if tokenOf(s) == c.Token && !s.Partial && isNewer(s, whole) {
			whole = s
		}
		if acceptDamage && tokenOf(s) == c.PendingRestore.Token && positionOf(s).after(c.PendingRestore) && isNewer(s, later) {
			later = s
		}
		if acceptDamage && isNewer(s, newest) {
			newest = s
		}
	}
	if substitute := cmp.Or(whole, later, newest); substitute != nil {
		return substitute, nil
	}
	return nil, fmt.Errorf("%w: the drive is missing the backup whose files are still to be restored", ErrDamaged)
}

// pendingFiles returns the Files folder of the snapshot that is still being restored.
func (c *call) pendingFiles(ctx context.Context) (*snapshot.Handle, error) {
	s, err := c.pendingSnapshot(ctx, false)
	if err != nil {
		return nil, err
	}
	return c.repo.RootHandle(s).Child(ctx, filesName)
}

// overlayDir is a [tree.SourceDir] that overlays a directory of Files on the same directory in the pending snapshot.
// Entries not yet on the phone are carried over from that snapshot without being downloaded, so that every new
// snapshot is complete on its own.
type overlayDir struct {
	ctx     context.Context
	local   tree.SourceDir // nil if the phone lacks the directory
	pending map[string]*snapshot.Handle

	// err is the error from reading pending. If it is set, the backup engine reports the directory and keeps its
	// entries from the previous snapshot.
	err error
}

func newOverlayDir(ctx context.Context, local tree.SourceDir, from *snapshot.Handle) *overlayDir {
	d := &overlayDir{ctx: ctx, local: local, pending: make(map[string]*snapshot.Handle)}
	children, err := from.Children(ctx)
	d.err = err
	for _, child := range children {
		// The snapshot has no data for a missing entry, which Restore has reported.
		if !child.Missing {
			d.pending[child.Name] = child
		}
	}
	return d
}

func (d *overlayDir) Names() (names []string, err error) {
	if d.local != nil {
		names, err = d.local.Names()
	}

	// Skip partial downloads left by an interrupted RestoreFiles.
	names = slices.DeleteFunc(names, tree.IsTemporary)
	names = slices.AppendSeq(names, maps.Keys(d.pending))
	slices.Sort(names)
	return slices.Compact(names), errors.Join(err, d.err)
}

func (d *overlayDir) Stat(name string, e *tree.Entry) error {
	err := fs.ErrNotExist
	if d.local != nil {
		err = d.local.Stat(name, e)
	}
	if child := d.pending[name]; child != nil && errors.Is(err, fs.ErrNotExist) {
		*e = child.CarryOver()
		return nil
	}
	return err
}

func (d *overlayDir) Details(name string, e *tree.Entry) error {
	if e.CarriedOver || d.local == nil {
		return nil
	}
	return d.local.Details(name, e)
}

func (d *overlayDir) Dir(name string) (tree.SourceDir, error) {
	var local tree.SourceDir
	err := fs.ErrNotExist
	if d.local != nil {
		local, err = d.local.Dir(name)
	}

	child := d.pending[name]
	if child == nil || !child.Dir() || (err != nil && !errors.Is(err, fs.ErrNotExist)) {
		return local, err
	}
	return newOverlayDir(d.ctx, local, child), nil
}

func (d *overlayDir) File(name string) (tree.SourceFile, error) {
	if d.local == nil {
		return nil, fs.ErrNotExist
	}
	return d.local.File(name)
}

func (d *overlayDir) Close() error {
	if d.local == nil {
		return nil
	}
	return d.local.Close()
}
