package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"coffer/internal/subpath"
)

// OwnDirs returns the folders that coffer writes to: state, cache, and targets on this machine.
func (s *Settings) OwnDirs() []string {
	all := []string{s.StateDir, s.CacheDir}
	for i := range s.Targets {
		if dir := s.Targets[i].Dir(); dir != "" {
			all = append(all, dir)
		}
	}
	return all
}

// OwnExcludes returns exclude patterns that keep coffer's own files out of a backup of path. They cover the directories
// in [Settings.OwnDirs] and any additional paths given. Every backup modifies these files and would otherwise trigger the
// next backup. The user's patterns cannot override the exclusion.
func (s *Settings) OwnExcludes(path string, others ...string) (patterns []string) {
	for _, own := range append(s.OwnDirs(), others...) {
		if rel, ok := Within(path, own); ok && rel != "." {
			patterns = append(patterns, ExactPattern(rel))
		}
	}
	return patterns
}

// ExactPattern returns an exclude pattern that matches exactly rel, a slash-separated path relative to the folder.
func ExactPattern(rel string) string {
	escape := strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, ` `, `\ `, "\r", "[\r]")
	return "/" + escape.Replace(rel)
}

// CheckNotOwnDir checks that the backup source at path is not one of coffer's own directories (see [Settings.OwnDirs]).
// It follows symlinks. The similar check in [Load] does not, because it must not block on an unresponsive disk.
func (s *Settings) CheckNotOwnDir(path string) error {
	for _, own := range s.OwnDirs() {
		if rel, ok := Within(path, own); ok && rel == "." {
			return fmt.Errorf("%s: coffer writes its own files there, so each backup would contain the last one", path)
		}
	}
	return nil
}

// Within reports whether path is dir or lies inside it, and returns the slash-separated relative path. It sees
// through aliases such as symlinks, except on network shares, which may hang and are therefore compared lexically.
func Within(dir, path string) (rel string, ok bool) {
	if OnShare(dir) || OnShare(path) {
		return subpath.Rel(dir, path)
	}

	top := withoutLinks(dir)

	// If dir does not exist yet, topInfo is nil and only the paths are compared.
	topInfo, _ := os.Stat(top)

	// Walk up from path, and collect the names on the way.
	at := withoutLinks(path)
	rel = "."
	for {
		if at == top {
			return filepath.ToSlash(rel), true
		}
		if info, err := os.Stat(at); err == nil && os.SameFile(info, topInfo) {
			return filepath.ToSlash(rel), true
		}
		if at == filepath.Dir(at) {
			return "", false
		}

		rel = filepath.Join(filepath.Base(at), rel)
		at = filepath.Dir(at)
	}
}

// withoutLinks resolves the symlinks in path, or just cleans it if that fails.
func withoutLinks(path string) string {
	_, real, err := ExistingPrefix(path)
	if err != nil {
		return filepath.Clean(path)
	}
	return real
}

// ExistingPrefix returns the longest prefix of path that exists, and the whole path with its symlinks resolved.
func ExistingPrefix(path string) (at, real string, err error) {
	rest := ""
	for at = filepath.Clean(path); ; at = filepath.Dir(at) {
		real, err = filepath.EvalSymlinks(at)
		if err == nil {
			return at, filepath.Join(real, rest), nil
		}
		if !errors.Is(err, os.ErrNotExist) || at == filepath.Dir(at) {
			return "", "", err
		}
		rest = filepath.Join(filepath.Base(at), rest)
	}
}
