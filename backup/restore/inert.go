package restore

import (
	"errors"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

var errInert = errors.New("comes from a disk that was mounted with nosuid or nodev, so it was restored without its special rights")

// keepInert removes the privileges of e if they had no effect where e was backed up, but would have one in d. A user
// may have forged them; see [osfs.IsInert].
func (r *restorer) keepInert(d *outDir, e *tree.Entry) {
	if osfs.IsInert(e) && !d.IgnoresPrivileges(e) && osfs.RemovePrivileges(e) {
		r.log.Warn(tree.Join(d.path, e.Name), errInert)
	}
}
