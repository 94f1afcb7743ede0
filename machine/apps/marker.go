package apps

import (
	"maps"
	"path/filepath"
	"slices"

	"coffer/internal/config"
)

// runningMarkers maps the files that a server has in its data directory only while it runs to an entry of [kinds]. The files of
// MariaDB and MySQL cannot be told apart by their names.
var runningMarkers = map[string]*Kind{"postmaster.pid": kinds[0], "ibtmp1": kinds[2]}

// RunningMarkers returns the names of the files that give away a running database server. They reveal servers whose processes
// coffer cannot see, such as those in another container.
func RunningMarkers() []string { return slices.Sorted(maps.Keys(runningMarkers)) }

// UndumpedAt returns the server to which a file belongs if that is one of the [RunningMarkers], and the server needs a dump in
// the sense of [Undumped].
func UndumpedAt(cfg *config.Settings, marker string) (s Server, ok bool) {
	s = Server{Kind: runningMarkers[filepath.Base(marker)], Dir: filepath.Dir(marker)}
	if s.Kind == nil || !needsDump(cfg, s.Dir) || isHidden(folderContaining(cfg, s.Dir), s.Dir) {
		return s, false
	}
	return s, config.OnShare(s.Dir) || s.Exists() // a share may hang
}
