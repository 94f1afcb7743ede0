// Package maintenance prunes, checks and repairs a repository. Each operation starts with a survey, which compares
// the index with the packs that actually exist.
//
// Pruning takes no repository lock. Instead, an object is first "removed" by listing it in a tombstone, and is
// "deleted" from the backend only by a later pass, normally after a grace period. All deletions are in prune.go.
// ../FORMAT.md lists the steps of a prune and proves that saved data is never lost.
package maintenance

import (
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/internal/metric"
)

// Maintainer prunes, checks and repairs one repository. It is safe for concurrent use, including while backups are
// running.
type Maintainer struct {
	snapshots  *snapshot.Manager
	chunkStore *store.Store
	problems   metric.Counter
}

// New returns a Maintainer for the repository. Its checks add the number of problems found to the given counter.
func New(c *snapshot.Manager, problems metric.Counter) *Maintainer {
	return &Maintainer{snapshots: c, chunkStore: c.Store, problems: problems}
}

// ObjectProblem is a damaged or missing object.
type ObjectProblem struct {
	Object string `json:"object"` // name at the target
	Err    string `json:"error"`  //

	// Affected lists the paths that cannot be restored without the object.
	Affected []AffectedPath `json:"touches"`
}

// AffectedPath is a file or folder that needs a damaged object.
type AffectedPath struct {
	Path     string `json:"path"`
	Snapshot string `json:"snapshot"` // ID of the newest affected snapshot
}
