package backuptest

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/internal/chunk"
	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/test/testfiles"
)

// AddHistory continues the repository's last snapshot with count more, each of which overwrites one random file of the
// source. It patches the stored directories instead of running backups, which is much faster, and preserves the way in which
// the release that wrote them has split them. The source may contain only regular files and non-empty directories.
func AddHistory(t testing.TB, repo *backup.Repo, count int) {
	publisher, err := repo.NewPublisher(t.Context())
	testfiles.Must(t, err)
	all, err := repo.Snapshots(t.Context())
	testfiles.Must(t, err)

	last := all[len(all)-1]
	p := patcher{t: t, store: repo.Store, random: rand.New(rand.NewPCG(uint64(len(all)), 0))}
	for range count {
		s := last.Export()
		s.Origin = ""
		s.Parent = last.ID
		s.Time = time.Now()
		s.End = s.Time

		p.intake = scan.NewIntake(t.Context(), repo.Store)
		s.Root.Subtree = p.node(s.Path, s.Root.Subtree)
		testfiles.Must(t, p.intake.Finish())
		testfiles.Must(t, publisher.Write(t.Context(), &s))
		last = &s
	}
}

type patcher struct {
	t      testing.TB
	store  *store.Store
	intake *scan.Intake
	random *rand.Rand
}

// node overwrites a random file below a node of the directory dir, and returns the ID of the node's new version.
func (p *patcher) node(dir string, id chunk.ID) chunk.ID {
	node, err := p.store.NodeData(p.t.Context(), id)
	testfiles.Must(p.t, err)
	entries, leaves, err := tree.Decode(node)
	testfiles.Must(p.t, err)

	if leaves != nil {
		old := leaves[p.random.IntN(len(leaves))].ID
		fresh := p.node(dir, old)
		node = bytes.Replace(node, old[:], fresh[:], 1)
	} else {
		old := entries[p.random.IntN(len(entries))]
		fresh := p.entry(dir, old)
		node = bytes.Replace(node, old.Append(nil), fresh.Append(nil), 1)
	}

	id = p.store.Sum(node)
	p.store.CacheNode(id, node)
	testfiles.Must(p.t, p.intake.AddNode(id, node))
	return id
}

func (p *patcher) entry(dir string, e tree.Entry) tree.Entry {
	path := filepath.Join(dir, e.Name)
	if e.Type == tree.Dir {
		e.Subtree = p.node(path, e.Subtree)
		return e
	}

	// Random bytes would look like ransomware.
	text := Random(p.random.Uint64(), int(e.Size))
	for i, b := range text {
		text[i] = 'a' + b%26
	}
	testfiles.Must(p.t, os.WriteFile(path, text, 0o600))

	d, err := osfs.Open(dir)
	testfiles.Must(p.t, err)
	defer d.Close()
	var now tree.Entry
	testfiles.Must(p.t, d.Stat(e.Name, &now))
	e.Mtime, e.Ctime = now.Mtime, now.Ctime
	testfiles.Must(p.t, p.intake.File(&e, bytes.NewReader(text)))
	return e
}
