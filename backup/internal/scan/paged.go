package scan

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.uber.org/zap"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/tree"
)

// A directory of an object store may have millions of entries, so it is scanned and stored in pages. A page is a range of names
// that one leaf of the previous snapshot covers. It is a [dirNode] with the path of its directory, which is encoded and freed as
// soon as its own entries are complete. A partial scan keeps the leaves without a touched name, and does not even read them.

const (
	maxPage = 2048 // names

	// maxOpenPages is the number of incomplete pages above which a reader stores small files at once. Otherwise, each file that
	// waits for its segment to fill would keep a page in memory.
	maxOpenPages = 64
)

// ErrNeedsFullScan means that a partial scan cannot produce a complete snapshot.
var ErrNeedsFullScan = errors.New("the whole source must be scanned")

// pages is the state of a directory that is scanned in pages. Checkpoints read it, so it changes only under the gate.
type pages struct {
	reached   []*page        // in the order of their names
	unreached []tree.LeafRef // of the previous snapshot
	unread    totals         // of the leaves of the previous snapshot that have not been read
	estimate  int            // of the number of entries; see [tree.EncodeLeaves]
}

// page is a range of the names in a directory.
type page struct {
	node   *dirNode // nil once the page is stored
	leaves []tree.LeafRef
	totals // zero for a leaf that is kept unread
}

// totals are the results of [Totals].
type totals struct {
	size  int64
	count uint64
}

// startPages prepares n for a scan in pages, given its entry in the previous snapshot, or nil. If the untouched entries
// cannot come from that snapshot, it makes the scan visit all of them.
func (s *scanner) startPages(n *dirNode, prev *tree.Entry) {
	n.pages = new(pages)
	if prev == nil {
		n.touched = nil
		return
	}
	entries, leaves, err := s.prevNode(prev.Subtree)
	if err != nil {
		n.touched = nil
		return
	}

	n.previous = entries
	if len(entries) > 0 {
		leaves = []tree.LeafRef{{ID: prev.Subtree, First: entries[0].Name}}
	}
	*n.pages = pages{unreached: leaves, unread: totals{prev.Size, prev.Count}, estimate: int(prev.Count)}

	unreliable := n.unreadable || n.self().Flags != prev.Flags
	if n.touched != nil && (unreliable || (s.options.ExcludeCaches && isCache(n.dir))) {
		n.touched = nil
	}
	if n.touched == nil && len(leaves) > 1 {
		s.store.Prefetch(s.ctx, store.Leaves(leaves))
	}
}

// prevNode reads one node of a directory in the previous snapshot.
func (r *run) prevNode(id chunk.ID) (entries []tree.Entry, leaves []tree.LeafRef, err error) {
	data, err := r.store.NodeData(r.ctx, id)
	if err == nil {
		entries, leaves, err = store.Decode(id, data, nil)
	}
	if err != nil {
		r.options.Log.Warn("a directory of the parent snapshot cannot be read", zap.Error(err))
	}
	return entries, leaves, err
}

// touchedNames returns the sorted names that a partial scan visits in n, whether or not they exist.
func (n *dirNode) touchedNames() []string { return slices.Sorted(maps.Keys(n.touched.children)) }

// scanPages scans n.names, which in a partial scan are only the touched ones.
func (s *scanner) scanPages(n *dirNode) error {
	for names := n.names; len(names) > 0 || len(n.pages.unreached) > 0; {
		count := len(names)
		if len(n.pages.unreached) > 1 {
			count, _ = slices.BinarySearch(names, n.pages.unreached[1].First)
		}
		nodes, err := s.reachLeaf(n, names[:count])
		if err != nil {
			return err
		}
		names = names[count:]

		for _, node := range nodes {
			if err := s.scanPage(node); err != nil {
				return err
			}
		}
	}
	return nil
}

// reachLeaf moves past the next leaf that n had in the previous snapshot, if any, and returns the pages that replace it. names
// are those of n.names in its range.
func (s *scanner) reachLeaf(n *dirNode, names []string) (nodes []*dirNode, err error) {
	leaf := n.pages.unreached[:min(1, len(n.pages.unreached))]
	if n.touched != nil && len(names) == 0 {
		n.addPages(len(leaf), nil, &page{leaves: leaf})
		return nil, nil
	}

	// If the leaf cannot be read, a full scan reads its files again.
	previous := n.previous
	if previous == nil && len(leaf) > 0 {
		previous, _, err = s.prevNode(leaf[0].ID)
	}
	if n.touched != nil {
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrNeedsFullScan, err)
		}
		names = withNamesOf(previous, slices.Clone(names))
	}

	var added []*page
	for some := range slices.Chunk(names, maxPage) {
		p := new(page)
		p.node = &dirNode{
			run: n.run, parent: n, page: p, path: n.path, rel: n.rel, dir: n.dir, dev: n.dev, volume: n.volume,
			rules: n.rules, touched: n.touched, names: some, previous: previous,
		}
		added = append(added, p)
		nodes = append(nodes, p.node)
	}
	n.addPages(len(leaf), previous, added...)
	return nodes, nil
}

// addPages replaces the first count unreached leaves of n with pages. read holds their entries, if they have been read.
func (n *dirNode) addPages(count int, read []tree.Entry, added ...*page) {
	n.run.gate.RLock()
	defer n.run.gate.RUnlock()
	p := n.pages
	size, entries := Totals(read)
	p.unread = totals{p.unread.size - size, p.unread.count - entries}
	p.unreached = p.unreached[count:]
	p.reached = append(p.reached, added...)
}

// scanPage scans the entries of a page, which keeps its directory open and incomplete.
func (s *scanner) scanPage(n *dirNode) error {
	s.openPages.Add(1)
	n.parent.refs.Add(1)
	n.parent.pending.Add(1)
	n.refs.Store(1)
	n.pending.Store(1)
	n.entries = make([]tree.Entry, len(n.names))
	n.busy = make([]bool, len(n.names))

	if err := s.scanEntries(n); err != nil {
		go n.release()
		return err
	}
	return s.sendTask(task{node: n, slot: endOfDir})
}

// encodePage stores entries as the content of the page n.
func (r *run) encodePage(n *dirNode, entries []tree.Entry) (p page, err error) {
	estimate := n.parent.pages.estimate
	p.leaves, err = tree.EncodeLeaves(entries, estimate, r.storeNode)
	if errors.Is(err, tree.ErrFormat) {
		entries = r.withoutInvalid(n, entries)
		p.leaves, err = tree.EncodeLeaves(entries, estimate, r.storeNode)
	}
	if err != nil {
		return p, fmt.Errorf("directory %q: %w", n.path, err)
	}
	p.size, p.count = Totals(entries)
	return p, nil
}

// completePage stores a page whose entries are all known, and informs its directory.
func (r *run) completePage(n *dirNode) (err error) {
	if *n.page, err = r.encodePage(n, n.entries); err != nil {
		return err
	}
	n.free()
	r.openPages.Add(-1)
	return n.parent.childDone()
}

// joinPages stores the directory d, and records its ID and totals in self. In a checkpoint, children is the result of
// [run.unfinishedChildren], and whatever is incomplete comes from the previous snapshot.
func (r *run) joinPages(d *dirNode, self *tree.Entry, children map[*dirNode]map[int]*dirNode) (err error) {
	var sum totals
	if d.touched != nil || len(d.pages.unreached) > 0 {
		sum = d.pages.unread
	}

	var leaves []tree.LeafRef
	for _, p := range d.pages.reached {
		stored := *p
		if p.node != nil {
			entries, err := r.partialEntries(p.node, children)
			if err != nil {
				return err
			}
			if stored, err = r.encodePage(p.node, entries); err != nil {
				return err
			}
		}
		leaves = append(leaves, stored.leaves...)
		sum = totals{sum.size + stored.size, sum.count + stored.count}
	}

	self.Size, self.Count = sum.size, sum.count
	self.Subtree, err = tree.EncodeBranch(append(leaves, d.pages.unreached...), r.storeNode)
	if err != nil {
		return fmt.Errorf("directory %q: %w", d.path, err)
	}
	return nil
}
