package catalog

import (
	"iter"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"coffer/internal/subpath"
)

// InUse is a program that has a file open which a restore replaces.
type InUse struct {
	Program string `json:"program"`
	File    string `json:"file"` // name of one such file
}

// addInUse appends u, unless all already lists its program.
func addInUse(all []InUse, u InUse) []InUse {
	if slices.ContainsFunc(all, func(o InUse) bool { return o.Program == u.Program }) {
		return all
	}
	return append(all, u)
}

// openFile is a file that a program has open.
type openFile struct {
	program string
	path    string // begins with the path given to openFilesBelow, even if that contains symlinks
	deleted bool
}

// openFilesBelow yields the files that processes have open at or below the given path. It skips coffer's own processes,
// because a backup may be reading any file. It relies on Linux's /proc, and sees only the processes that the user may
// inspect.
func openFilesBelow(top string) iter.Seq[openFile] {
	return func(yield func(openFile) bool) {
		resolved, err := filepath.EvalSymlinks(top)
		if err != nil {
			return
		}
		resolved = strings.TrimSuffix(resolved, "/")
		self, _ := os.Readlink("/proc/self/exe")

		// Processes and their files come and go, so errors only mean that there is nothing to report.
		descriptors, _ := filepath.Glob("/proc/[0-9]*/fd/*")
		for _, fd := range descriptors {
			file, _ := os.Readlink(fd)
			file, deleted := strings.CutSuffix(file, " (deleted)")
			if !subpath.Within(resolved, file) {
				continue
			}

			exe, _ := os.Readlink(filepath.Join(fd, "../../exe"))
			name, err := os.ReadFile(filepath.Join(fd, "../../comm"))
			if err != nil || exe == self {
				continue
			}
			if !yield(openFile{strings.TrimSpace(string(name)), path.Join(top, file[len(resolved):]), deleted}) {
				return
			}
		}
	}
}

// openersBelow maps each open file at or below the path top to the names of the programs that have the file open.
func openersBelow(top string) map[string][]string {
	users := make(map[string][]string)
	for f := range openFilesBelow(top) {
		if !f.deleted {
			users[f.path] = append(users[f.path], f.program)
		}
	}
	return users
}

// inUse returns the programs that still have the old version of a file open after a restore. keptIn has the directories
// to which the restore moved the old versions. If it is empty, they were discarded, in which case inUse looks for open
// but deleted files under the restored path.
func inUse(keptIn []string, restored string) (all []InUse) {
	discarded := len(keptIn) == 0
	if discarded {
		keptIn = []string{restored}
	}
	for _, dir := range keptIn {
		for f := range openFilesBelow(dir) {
			if !discarded || f.deleted {
				all = addInUse(all, InUse{Program: f.program, File: path.Base(f.path)})
			}
		}
	}
	return all
}
