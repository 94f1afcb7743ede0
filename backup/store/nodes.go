package store

import (
	"sync"

	"coffer/backup/chunk"
	"coffer/backup/local"
)

// nodeCache finds directories in the cache folder. The folder contains the directories of the last backups, and all
// directories that were fetched since. So listing a thousand snapshots fetches each directory only once.
type nodeCache struct {
	once  sync.Once
	trees []*local.Trees
	kept  *local.Kept
	bufs  sync.Pool // of *[]byte, because allocating memory for each node would take longer than reading it
}

func (c *nodeCache) open(s *Store) {
	c.kept = local.Keep(s.CacheFile("trees"))
	if s.cache == "" {
		return
	}
	files, err := local.Finished(s.CacheFile("trees"))
	for _, file := range files {
		if err == nil {
			c.trees = append(c.trees, local.OpenTrees(file, s.Sum))
		}
	}
}

// find returns a node, or nil if no cache contains it.
func (c *nodeCache) find(s *Store, id chunk.ID, buf []byte) []byte {
	c.once.Do(func() { c.open(s) })
	for _, t := range c.trees {
		if node := t.Node(id, buf); node != nil {
			return node
		}
	}
	return nil
}
