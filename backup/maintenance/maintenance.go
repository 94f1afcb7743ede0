// Package maintenance prunes, checks and repairs a repository. Each of them begins with a survey, which compares the
// index with the packs that exist.
//
// Only prune.go deletes objects. ../FORMAT.md lists the steps of a prune, and proves that no saved data is lost.
package maintenance

import (
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/internal/metric"
)

// Maintainer looks after one repository. It is safe for concurrent use, also while backups run.
type Maintainer struct {
	catalog    *snapshot.Catalog
	chunkStore *store.Store
	problems   metric.Counter
}

// New returns the Maintainer of a repository. It adds the number of problems that checks find to problems.
func New(c *snapshot.Catalog, problems metric.Counter) *Maintainer {
	return &Maintainer{catalog: c, chunkStore: c.Store, problems: problems}
}

// ObjectProblem is a damaged or missing object.
type ObjectProblem struct {
	Object string `json:"object"` // name at the target
	Err    string `json:"error"`  //

	// Touches has "SNAPSHOT:/path" for each path that cannot be restored without the object, with its newest snapshot.
	Touches []string `json:"touches"`
}
