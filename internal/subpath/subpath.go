// Package subpath tells whether a path lies inside a directory. The comparison is purely lexical, so it never accesses a disk;
// config.Within also sees through symlinks.
package subpath

import (
	"path/filepath"
	"strings"
)

// Within reports whether name is dir or lies inside it. Both are clean and slash-separated, like the paths in a snapshot, but
// dir may end in a slash.
func Within(dir, name string) bool {
	rest, ok := strings.CutPrefix(name, strings.TrimSuffix(dir, "/"))
	return ok && (rest == "" || rest[0] == '/')
}

// Rel returns path relative to dir, with slashes, if it is dir or lies inside it. Both follow the rules of this system.
func Rel(dir, path string) (rel string, ok bool) {
	rel, err := filepath.Rel(dir, path)
	rel = filepath.ToSlash(rel)

	// filepath.IsLocal would refuse some Linux names on Windows.
	if err != nil || Within("..", rel) {
		return "", false
	}
	return rel, true
}

// Contains is like [Rel], without the relative path.
func Contains(dir, path string) bool {
	_, ok := Rel(dir, path)
	return ok
}
