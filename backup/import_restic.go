package backup

import (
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

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/restic"
	"coffer/upstream"
)

// ResticBackend opens the files of a restic repository in a backend.
func ResticBackend(b ResticStorage) restic.Files { return resticBackend{b} }

// ResticStorage is the part of [upstream.Backend] that reading a restic repository needs.
type ResticStorage interface {
	Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error)
	List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error
}

type resticBackend struct{ backend ResticStorage }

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

// ImportRestic imports the snapshots of a restic repository, preserving their times, hosts and tags. Each path in a
// restic snapshot becomes a separate snapshot. The source function maps that path to the new snapshot's source name.
// Previously imported snapshots are skipped even if their tags have changed. The progress function may be nil.
func ImportRestic(
	ctx context.Context,
	from *restic.Repo,
	to *snapshot.Manager,
	source func(path string) string,
	progress func(report.Progress),
) (ImportReport, error) {
	f := &fromRestic{repo: from}
	all, err := f.snapshots(ctx, source)
	if err != nil {
		return ImportReport{}, fmt.Errorf("importing from restic: %w", err)
	}

	rep, err := importSnapshots(ctx, f, all, to, progress)
	if err != nil {
		return rep, fmt.Errorf("importing from restic: %w", err)
	}
	return rep, nil
}

// fromRestic implements foreign for a restic repository.
type fromRestic struct{ repo *restic.Repo }

// snapshots converts all restic snapshots, oldest first.
func (f *fromRestic) snapshots(ctx context.Context, source func(string) string) (out []*foreignSnapshot, err error) {
	all, err := f.repo.Snapshots(ctx)
	if err != nil {
		return nil, err
	}
	for batch := range slices.Chunk(all, store.Fetchers) {
		var roots []restic.ID
		for _, x := range batch {
			roots = append(roots, x.Tree)
		}
		f.repo.Prefetch(ctx, roots)

		for _, x := range batch {
			some, err := f.split(ctx, x, source)
			if err != nil {
				return nil, fmt.Errorf("snapshot %.8s: %w", x.ID, err)
			}
			out = append(out, some...)
		}
	}
	return out, nil
}

// split converts a restic snapshot into one coffer snapshot per backed-up path. Together, the results contain all files
// of x. See [fromRestic.descend] for how each path is located.
func (f *fromRestic) split(
	ctx context.Context, x *restic.Snapshot, source func(string) string,
) (out []*foreignSnapshot, err error) {
	root := foreignEntry{
		Name:  "root",
		Type:  tree.Dir,
		Mode:  0o755,
		Mtime: timeOf(x.Time),
		key:   x.Tree.String(),
		from:  resticDir{id: x.Tree},
	}

	// relative is the index of the path whose route omits the most components, which is the best guess for a path
	// that was given to restic as ".".
	var relative, mostLacking int
	var routes [][]string
	for i, path := range x.Paths {
		s := &foreignSnapshot{Snapshot: convertSnapshot(x, path, source(path)), top: root}
		route, err := f.descend(ctx, s)
		if err != nil {
			return nil, err
		}
		out = append(out, s)
		routes = append(routes, route)

		lacking := len(tree.Split(path)) - len(route)
		if lacking > mostLacking {
			relative = i
			mostLacking = lacking
		}
	}

	// Files outside every route mean that restic was given "." and put that folder's contents at the root. Any route
	// found for that path then leads to a mere namesake, and its snapshot needs the whole root.
	covered, err := f.covers(ctx, &root, routes)
	if !covered && len(out) > 0 {
		out[relative].top = root
		out[relative].SingleFile = false
	}
	return out, err
}

// convertSnapshot converts the metadata of the restic snapshot x into a coffer snapshot for one of its paths. The
// result has no files yet.
func convertSnapshot(x *restic.Snapshot, path, source string) snapshot.Snapshot {
	return snapshot.Snapshot{
		Time:    x.Time,
		End:     x.Time.UTC(),
		Host:    x.Host,
		User:    x.User,
		Path:    path,
		Source:  source,
		Tags:    slices.Compact(slices.Sorted(slices.Values(x.Tags))),
		Program: cmp.Or(x.Program, "restic"),
		Origin:  fmt.Sprintf("restic:%s:%q", cmp.Or(x.Original, &x.ID), path),
	}
}

// descend narrows s from the whole tree of a restic snapshot to the directory at s.Path. For a single file, it uses the
// parent directory. It returns the path components that it followed.
//
// These can differ from s.Path, because restic builds its tree from the path as typed. After "restic backup photos",
// /home/ann/photos is found at just "photos". After "restic backup .", the files are at the root, so the result is
// usually empty and s is unchanged.
func (f *fromRestic) descend(ctx context.Context, s *foreignSnapshot) (route []string, err error) {
	// Try the whole path first, then successively shorter suffixes.
	for route = tree.Split(s.Path); len(route) > 0; route = route[1:] {
		entry, parent, err := f.follow(ctx, s.top, route)
		if err != nil {
			return nil, err
		}
		if entry == nil {
			continue
		}

		// The root of a single-file snapshot is the parent directory without its other entries, so it needs a
		// different key than the full directory.
		s.SingleFile = entry.Type != tree.Dir
		if s.SingleFile {
			s.top = *parent
			s.top.key += entry.Name
			s.top.from = resticDir{id: parent.from.(resticDir).id, only: entry.Name}
		} else {
			s.top = *entry
		}

		// The top directory of every snapshot has this name.
		s.top.Name = "root"
		break
	}
	return route, nil
}

// follow looks up a path, given as the components in route, below the directory top. It returns the entry at that
// path and its parent directory, or nil for both if there is no such entry.
func (f *fromRestic) follow(
	ctx context.Context, top foreignEntry, route []string,
) (entry, parent *foreignEntry, err error) {
	entry = &top
	for _, name := range route {
		if entry.Type != tree.Dir {
			return nil, nil, nil
		}
		entries, err := f.dir(ctx, entry)
		if err != nil {
			return nil, nil, err
		}

		i := slices.IndexFunc(entries, func(e foreignEntry) bool { return e.Name == name })
		if i < 0 {
			return nil, nil, nil
		}
		parent = entry
		entry = &entries[i]
	}
	return entry, parent, nil
}

// covers reports whether every file in dir lies at or below one of routes, which are paths relative to dir, split into
// components.
func (f *fromRestic) covers(ctx context.Context, dir *foreignEntry, routes [][]string) (bool, error) {
	// Group the routes by their first component. A route that ends here covers all of dir.
	next := make(map[string][][]string)
	for _, r := range routes {
		if len(r) == 0 {
			return true, nil
		}
		next[r[0]] = append(next[r[0]], r[1:])
	}

	entries, err := f.dir(ctx, dir)
	if err != nil {
		return false, err
	}
	for _, e := range entries {
		if next[e.Name] == nil {
			return false, nil
		}
		if covered, err := f.covers(ctx, &e, next[e.Name]); !covered {
			return false, err
		}
	}
	return true, nil
}

// resticDir is a restic directory, optionally restricted to one entry.
type resticDir struct {
	id   restic.ID
	only string // "": all entries
}

// dir returns the entries of the restic directory e, sorted by name. It skips duplicate names and entries that coffer
// cannot store.
func (f *fromRestic) dir(ctx context.Context, e *foreignEntry) ([]foreignEntry, error) {
	d, _ := e.from.(resticDir)
	nodes, err := f.repo.Tree(ctx, d.id)
	if err != nil {
		return nil, err
	}

	var out []foreignEntry
	for i := range nodes {
		child, ok := f.entry(&nodes[i])
		wanted := d.only == "" || d.only == child.Name
		if ok && wanted {
			out = append(out, child)
		}
	}

	slices.SortFunc(out, func(a, b foreignEntry) int { return strings.Compare(a.Name, b.Name) })
	return slices.CompactFunc(out, func(a, b foreignEntry) bool { return a.Name == b.Name }), nil
}

var resticTypes = map[string]tree.Type{
	"file":    tree.File,
	"dir":     tree.Dir,
	"symlink": tree.Symlink,
	"fifo":    tree.FIFO,
	"dev":     tree.BlockDevice,
	"chardev": tree.CharDevice,
}

// entry converts a node, which is restic's term for an entry. It returns false for sockets, unknown types, and names
// that are too long.
func (f *fromRestic) entry(n *restic.Node) (foreignEntry, bool) {
	kind, ok := resticTypes[n.Type]
	if !ok || len(n.Name) > tree.MaxName {
		return foreignEntry{}, false
	}

	e := foreignEntry{
		Name:  n.Name,
		Type:  kind,
		Mode:  modeOf(fs.FileMode(n.Mode)),
		UID:   n.UID,
		GID:   n.GID,
		Mtime: timeOf(n.ModTime),
		Ctime: timeOf(n.CTime),
		Inode: n.Inode,
	}
	if n.Links > 1 && kind != tree.Dir {
		e.Flags = tree.Linked
		e.Device = n.Device
	}
	for _, x := range n.Xattrs {
		e.Xattrs = append(e.Xattrs, tree.Xattr{Name: x.Name, Value: x.Value})
	}

	switch kind {
	case tree.File:
		// The content is a list of blobs, which are restic's chunks. Files with the same list have the same key.
		h := sha256.New()
		for _, id := range n.Content {
			h.Write(id[:])
			size, _ := f.repo.Size(id)
			e.Size += size
		}
		e.key = hex.EncodeToString(h.Sum(nil))
		e.from = n.Content
	case tree.Dir:
		if n.Subtree == nil {
			e.Flags |= tree.Missing
			break
		}
		e.key = n.Subtree.String()
		e.from = resticDir{id: *n.Subtree}
	case tree.Symlink:
		e.Target = n.Target
	case tree.CharDevice, tree.BlockDevice:
		e.Major, e.Minor = n.DeviceNumbers()
	}
	return e, true
}

// modeOf converts an fs.FileMode to Unix mode bits.
func modeOf(m fs.FileMode) uint32 {
	out := uint32(m.Perm())
	special := map[uint32]fs.FileMode{0o4000: fs.ModeSetuid, 0o2000: fs.ModeSetgid, 0o1000: fs.ModeSticky}
	for bit, flag := range special {
		if m&flag != 0 {
			out |= bit
		}
	}
	return out
}

func timeOf(t time.Time) tree.Time {
	return tree.Time{Sec: t.Unix(), Nsec: uint32(t.Nanosecond())}
}

func (f *fromRestic) prefetch(ctx context.Context, dirs []*foreignEntry) {
	var trees []restic.ID
	for _, e := range dirs {
		trees = append(trees, e.from.(resticDir).id)
	}
	f.repo.Prefetch(ctx, trees)
}

func (f *fromRestic) hasChunksOf(*store.Store) bool { return false }

func (f *fromRestic) pieces(_ context.Context, e *foreignEntry) ([]piece, error) {
	ids := e.from.([]restic.ID)
	pieces := make([]piece, len(ids))
	for i, id := range ids {
		at, err := f.repo.Locate(id)
		if err != nil {
			return nil, err
		}
		size, _ := f.repo.Size(id)
		request := store.ChunkRequest{ID: chunk.ID(id), Len: uint32(size)}
		pieces[i] = piece{ChunkRequest: request, pack: at.Pack, start: at.Start, end: at.End}
	}
	return pieces, nil
}

func (f *fromRestic) read(ctx context.Context, pieces []piece) []fetched {
	ids := make([]restic.ID, len(pieces))
	for i, p := range pieces {
		ids[i] = restic.ID(p.ID)
	}

	results := make([]fetched, 0, len(pieces))
	for data, err := range f.repo.Blobs(ctx, ids) {
		results = append(results, fetched{data, err})
	}
	return results
}
