package machine

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"go.uber.org/zap"

	"coffer/internal/config"
	"coffer/internal/statefile"
	"coffer/machine/apps"
)

// AnyTrash is the pattern with which the whole machine's settings from 1.0.0-rc.5 exclude the desktop's trash. It matches
// every other directory of that name, too.
const AnyTrash = "Trash/"

// Landmarks returns the paths that backups of f have come across, and that package coverage has to examine because only a
// scan can find them: the [apps.RunningMarkers] of database servers, and whatever [AnyTrash] matches on the whole machine.
func (m *Machine) Landmarks(f config.Folder) []string {
	all, err := m.landmarksFile(f).Read()
	if err != nil {
		m.Log.Warn("databases and excluded folders may go unnoticed until the next full scan", zap.Error(err))
	}
	return all
}

func (m *Machine) landmarksFile(f config.Folder) statefile.File[[]string] {
	name := fmt.Sprintf("landmarks-%.8x.json", sha256.Sum256([]byte(f.Path)))
	return statefile.JSON[[]string](filepath.Join(m.Settings.StateDir, name))
}

// landmarkSearch finds the [Machine.Landmarks] of one backup.
type landmarkSearch struct {
	machine *Machine
	folder  config.Folder
	names   []string

	mu    sync.Mutex
	found []string
}

func (m *Machine) searchLandmarks(f config.Folder) *landmarkSearch {
	names := apps.RunningMarkers()
	if f.Path == "/" && slices.Contains(f.Exclude, AnyTrash) {
		names = append(names, "Trash")
	}
	return &landmarkSearch{machine: m, folder: f, names: names}
}

// visit examines the sorted names in a directory.
func (s *landmarkSearch) visit(dir string, names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range s.names {
		if _, exists := slices.BinarySearch(names, name); exists && !isSoftwareIn(s.folder, filepath.FromSlash(dir)) {
			s.found = append(s.found, filepath.Join(dir, name))
		}
	}
}

// record saves the landmarks, along with the earlier ones that still exist, because the scan may have been partial. Errors are
// only logged, since a full state directory must not fail the backup.
func (s *landmarkSearch) record() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.found) == 0 && len(s.machine.Landmarks(s.folder)) == 0 {
		return
	}

	err := s.machine.landmarksFile(s.folder).Update(func(all *[]string) {
		*all = append(slices.DeleteFunc(*all, isGone), s.found...)
		slices.Sort(*all)
		*all = slices.Compact(*all)
	})
	if err != nil {
		s.machine.Log.Warn("could not record the databases and excluded folders that this backup has found", zap.Error(err))
	}
}
