package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Own returns the folders that coffer writes to: state, cache, and targets on this machine.
func (u *User) Own() []string {
	all := []string{u.StateDir, u.CacheDir}
	for i := range u.Targets {
		if dir := u.Targets[i].Dir(); dir != "" {
			all = append(all, dir)
		}
	}
	return all
}

// Private returns the patterns that keep coffer's own files out of a backup of path: the folders of [User.Own], and the
// paths in others. Each backup changes these files, and this would cause the next backup. No pattern of the user can
// include them again.
func (u *User) Private(path string, others ...string) (patterns []string) {
	for _, own := range append(u.Own(), others...) {
		if rel, ok := Within(path, own); ok && rel != "." {
			patterns = append(patterns, Pattern(rel))
		}
	}
	return patterns
}

// Pattern returns the pattern that matches only rel, a path with slashes inside a folder.
func Pattern(rel string) string {
	escape := strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, ` `, `\ `, "\r", "[\r]")
	return "/" + escape.Replace(rel)
}

// Apart returns an error if path leads to one of the folders of [User.Own], for example through a symlink. [LoadUser]
// compares only the names, because looking at a disk that does not answer would block it.
func (u *User) Apart(path string) error {
	for _, own := range u.Own() {
		if rel, ok := Within(path, own); ok && rel == "." {
			return fmt.Errorf("%s: coffer writes its own files there, so each backup would contain the last one", path)
		}
	}
	return nil
}

// Within reports whether path is dir or in dir, and returns the path relative to dir, with slashes. It finds this out
// even if a folder has several names, for example through a symlink. On network disks, which may not answer, it
// compares only the names.
func Within(dir, path string) (rel string, ok bool) {
	if OnShare(dir) || OnShare(path) {
		rel, err := filepath.Rel(dir, path)
		return filepath.ToSlash(rel), err == nil && filepath.IsLocal(rel)
	}

	top := withoutLinks(dir)

	// topInfo is nil if dir does not exist yet. Then only the names are compared.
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

// withoutLinks returns path without symlinks. If they cannot be read, it only cleans path.
func withoutLinks(path string) string {
	_, real, err := Existing(path)
	if err != nil {
		return filepath.Clean(path)
	}
	return real
}

// Existing returns path, or the nearest folder above it that exists. It also returns path without symlinks.
func Existing(path string) (at, real string, err error) {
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
