package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/restic"
	"coffer/upstream"
)

// ResticBackend opens the files of a restic repository in a backend.
func ResticBackend(b upstream.Backend) restic.Files { return resticBackend{b} }

type resticBackend struct{ backend upstream.Backend }

// Get implements [restic.Files].
func (r resticBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, error) {
	body, _, err := r.backend.Get(ctx, name, off, n)
	if errors.Is(err, upstream.ErrNotExist) {
		err = fmt.Errorf("%w: %w", restic.ErrNotExist, err)
	}
	return body, err
}

// List implements [restic.Files].
func (r resticBackend) List(ctx context.Context, folder string, fn func(string) error) error {
	return r.backend.List(ctx, folder, "", func(i upstream.Info) error { return fn(i.Name) })
}

// ImportRestic copies the snapshots of a restic repository, with their times, hosts and tags. Each path of a snapshot becomes
// a snapshot of its own. source returns the name of the source for a path. Restic skips snapshots that were imported
// before, even if their tags have changed since. progress may be nil.
func ImportRestic(ctx context.Context, from *restic.Repo, to *snapshot.Catalog, source func(path string) string, progress func(report.Progress)) (rep ImportReport, err error) {
	f := &fromRestic{from}
	all, err := f.snapshots(ctx, source)
	if err == nil {
		rep, err = importSnapshots(ctx, f, all, to, progress)
	}
	if err != nil {
		return rep, fmt.Errorf("importing from restic: %w", err)
	}
	return rep, nil
}

type fromRestic struct{ repo *restic.Repo }

func (f *fromRestic) snapshots(ctx context.Context, source func(string) string) (out []*foreignSnapshot, err error) {
	all, err := f.repo.Snapshots(ctx)
	if err != nil {
		return nil, err
	}
	for _, x := range all {
		some, err := f.split(ctx, x, source)
		if err != nil {
			return nil, fmt.Errorf("snapshot %.8s: %w", x.ID, err)
		}
		out = append(out, some...)
	}
	return out, nil
}

// split returns a snapshot for each path of x. Together, they contain all files of x.
func (f *fromRestic) split(ctx context.Context, x *restic.Snapshot, source func(string) string) (out []*foreignSnapshot, err error) {
	root := foreignEntry{Entry: tree.Entry{Name: "root", Type: tree.Dir, Mode: 0o755, Mtime: timeOf(x.Time)}, key: x.Tree.String(), from: resticDir{id: x.Tree}}
	var routes [][]string
	relative, most := 0, 0 // the path whose route lacks the most parts
	for i, path := range x.Paths {
		s := &foreignSnapshot{top: root, Snapshot: snapshot.Snapshot{Time: x.Time, End: x.Time.UTC(), Host: x.Host, User: x.User, Path: path, Source: source(path),
			Tags: slices.Compact(slices.Sorted(slices.Values(x.Tags))), Program: cmp.Or(x.Program, "restic"),
			Origin: fmt.Sprintf("restic:%s:%q", cmp.Or(x.Original, &x.ID), path)}}
		route, err := f.descend(ctx, s)
		if err != nil {
			return nil, err
		}
		if n := len(tree.Split(path)) - len(route); n > most {
			relative, most = i, n
		}
		out, routes = append(out, s), append(routes, route)
	}
	// If files remain, restic has saved a path as ".", and its route only leads to an entry with the same name.
	covered, err := f.covers(ctx, &root, routes)
	if !covered && len(out) > 0 {
		out[relative].top, out[relative].Single = root, false
	}
	return out, err
}

// descend moves s.top from the root to the directory at s.Path, or to the directory of a single file. It returns the
// names that lead there. If the snapshot does not contain the path, restic has saved it as ".", so it is the root.
func (f *fromRestic) descend(ctx context.Context, s *foreignSnapshot) (route []string, err error) {
	// If the path was relative, restic stores the directory below the root with only the last parts of its path.
	for route = tree.Split(s.Path); len(route) > 0; route = route[1:] {
		at, above, names := s.top, s.top, route
		for len(names) > 0 && at.Type == tree.Dir {
			entries, err := f.dir(ctx, &at)
			if err != nil {
				return nil, err
			}
			i := slices.IndexFunc(entries, func(e foreignEntry) bool { return e.Name == names[0] })
			if i < 0 {
				break
			}
			at, above, names = entries[i], at, names[1:]
		}
		if len(names) > 0 {
			continue
		}
		if s.Single = at.Type != tree.Dir; s.Single {
			above.key, above.from = above.key+at.Name, resticDir{above.from.(resticDir).id, at.Name}
			at = above
		}
		at.Name = "root"
		s.top = at
		break
	}
	return route, nil
}

// covers reports whether everything in dir is at or below the end of a route.
func (f *fromRestic) covers(ctx context.Context, dir *foreignEntry, routes [][]string) (bool, error) {
	next := make(map[string][][]string)
	for _, r := range routes {
		if len(r) == 0 {
			return true, nil
		}
		next[r[0]] = append(next[r[0]], r[1:])
	}
	entries, err := f.dir(ctx, dir)
	for _, e := range entries {
		if next[e.Name] == nil {
			return false, nil
		}
		if covered, err := f.covers(ctx, &e, next[e.Name]); !covered {
			return false, err
		}
	}
	return err == nil, err
}

// resticDir is a directory of restic, or only one of its entries.
type resticDir struct {
	id   restic.ID
	only string // "": all entries
}

func (f *fromRestic) dir(ctx context.Context, e *foreignEntry) ([]foreignEntry, error) {
	d, _ := e.from.(resticDir)
	nodes, err := f.repo.Tree(ctx, d.id)
	if err != nil {
		return nil, err
	}
	var out []foreignEntry
	for i := range nodes {
		if e, ok := f.entry(&nodes[i]); ok && (d.only == "" || d.only == e.Name) {
			out = append(out, e)
		}
	}
	slices.SortFunc(out, func(a, b foreignEntry) int { return strings.Compare(a.Name, b.Name) })
	return slices.CompactFunc(out, func(a, b foreignEntry) bool { return a.Name == b.Name }), nil
}

var resticTypes = map[string]tree.Type{"file": tree.File, "dir": tree.Dir, "symlink": tree.Symlink, "fifo": tree.FIFO, "dev": tree.BlockDevice, "chardev": tree.CharDevice}

// entry converts a node. It returns false for sockets and unknown types.
func (f *fromRestic) entry(n *restic.Node) (foreignEntry, bool) {
	kind, ok := resticTypes[n.Type]
	if !ok || len(n.Name) > tree.MaxName {
		return foreignEntry{}, false
	}
	e := foreignEntry{Entry: tree.Entry{Name: n.Name, Type: kind, Mode: modeOf(fs.FileMode(n.Mode)), UID: n.UID, GID: n.GID,
		Mtime: timeOf(n.ModTime), Ctime: timeOf(n.CTime), Inode: n.Inode}}
	if n.Links > 1 && kind != tree.Dir {
		e.Flags, e.Device = tree.Linked, n.Device
	}
	for _, x := range n.Xattrs {
		e.Xattrs = append(e.Xattrs, tree.Xattr{Name: x.Name, Value: x.Value})
	}
	switch kind {
	case tree.File:
		h := sha256.New()
		for _, id := range n.Content {
			h.Write(id[:])
			size, _ := f.repo.Size(id)
			e.Size += size
		}
		e.key, e.from = hex.EncodeToString(h.Sum(nil)), n.Content
	case tree.Dir:
		if n.Subtree == nil {
			e.Flags |= tree.Missing
			break
		}
		e.key, e.from = n.Subtree.String(), resticDir{id: *n.Subtree}
	case tree.Symlink:
		e.Target = n.Target
	case tree.CharDevice, tree.BlockDevice:
		e.Major, e.Minor = n.DeviceNumbers()
	}
	return e, true
}

// modeOf converts a mode of Go to one of Unix.
func modeOf(m fs.FileMode) uint32 {
	out := uint32(m.Perm())
	for bit, flag := range map[uint32]fs.FileMode{0o4000: fs.ModeSetuid, 0o2000: fs.ModeSetgid, 0o1000: fs.ModeSticky} {
		if m&flag != 0 {
			out |= bit
		}
	}
	return out
}

func timeOf(t time.Time) tree.Time {
	return tree.Time{Sec: t.Unix(), Nsec: uint32(t.Nanosecond())}
}

func (f *fromRestic) open(ctx context.Context, e *foreignEntry) io.Reader {
	return &resticReader{ctx: ctx, repo: f.repo, ids: e.from.([]restic.ID)}
}

// resticReader reads the blobs of a file in their order.
type resticReader struct {
	ctx  context.Context
	repo *restic.Repo
	ids  []restic.ID
	rest bytes.Reader
}

func (r *resticReader) Read(p []byte) (int, error) {
	for r.rest.Len() == 0 {
		if len(r.ids) == 0 {
			return 0, io.EOF
		}
		b, err := r.repo.Blob(r.ctx, r.ids[0])
		if err != nil {
			return 0, err
		}
		r.rest.Reset(b)
		r.ids = r.ids[1:]
	}
	return r.rest.Read(p)
}
