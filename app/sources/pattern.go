package sources

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/ignore"
	"coffer/internal/subpath"
)

// patternReader turns what a user has typed into exclude patterns. The name of an existing file is taken literally, even
// if it contains wildcards.
type patternReader struct {
	folders []config.Folder
	dir     string // the directory in which a relative path starts; "" if the front end has none
	exists  func(path string) bool

	withBuckets bool // the user has named the folders, so not only a full path applies to a bucket
}

func newPatternReader(folders []config.Folder, dir string) patternReader {
	return patternReader{folders: folders, dir: dir, exists: pathExists}
}

// pathExists does not access a share just to find its mount point, since the user may be excluding it because it hangs.
func pathExists(path string) bool {
	if share, real := config.ShareOf(path); share.Path == real {
		return true
	}
	_, err := os.Lstat(path)
	return err == nil
}

// read returns the pattern for each folder in which typed can have an effect, by the folder's name. It fails if there is
// no such folder.
func (r patternReader) read(typed string) (map[string]string, error) {
	patterns := r.translate(typed)
	var ineffective error
	for _, f := range r.folders {
		if pattern, applies := patterns[f.Name]; applies {
			if err := checkPattern(f, pattern); err != nil {
				ineffective = err
				delete(patterns, f.Name)
			}
		}
	}

	whole := slices.IndexFunc(r.folders, func(f config.Folder) bool { return f.Path == r.fullPath(typed) })
	switch {
	case len(patterns) > 0:
		return patterns, nil
	case ineffective != nil:
		return nil, ineffective
	case whole >= 0:
		name := r.folders[whole].Name
		return nil, errhint.Do(op.Usagef("%s cannot be excluded from itself", name), "To stop backing it up", action.RemoveFolder.For(name))
	}
	return nil, errhint.Do(op.Usagef(`"%s" would have no effect: it is not in a folder that is backed up`, typed),
		"See the folders", action.ShowFullStatus)
}

// checkPattern returns an error if pattern would have no effect at the end of f's patterns.
func checkPattern(f config.Folder, pattern string) error {
	if strings.HasPrefix(pattern, "#") {
		return errhint.Do(op.Usagef(`"%s" would have no effect: # starts a comment`, pattern), "", action.Exclude.For(`\`+pattern))
	}
	for _, p := range ignore.Check(f.Path, append(slices.Clone(f.Exclude), pattern)) {
		if p.Pattern == pattern {
			return ineffectivePatternError(p)
		}
	}
	return nil
}

// translate is like [patternReader.read], but does not check the patterns.
func (r patternReader) translate(typed string) map[string]string {
	body, negated := strings.CutPrefix(typed, "!")
	if negated && slices.ContainsFunc(r.folders, func(f config.Folder) bool { return r.isName(f, typed) }) {
		body, negated = typed, false
	}

	path := r.fullPath(body)
	patterns := make(map[string]string)
	for _, f := range r.folders {
		pattern := body
		switch {
		case path != "":
			pattern = r.patternForPath(f, path, body)
		case !f.OnDisk() && !r.withBuckets:
			continue // a pattern that was meant for files must not drop a bucket's objects
		case r.isName(f, body):
			pattern = ignore.Escape(body)
		}

		if pattern != "" && negated {
			patterns[f.Name] = "!" + pattern
		} else if pattern != "" {
			patterns[f.Name] = pattern
		}
	}
	return patterns
}

// isName reports whether typed names a file at the top of f, or in the current directory.
func (r patternReader) isName(f config.Folder, typed string) bool {
	isHere := r.dir != "" && !filepath.IsAbs(typed) && r.exists(filepath.Join(r.dir, typed))
	return isHere || r.exists(filepath.Join(f.Path, typed))
}

// fullPath returns the absolute path that typed stands for, or "" if it is a pattern that applies to every folder.
func (r patternReader) fullPath(typed string) string {
	first, _, isNested := strings.Cut(strings.TrimRight(filepath.ToSlash(typed), "/"), "/")
	switch {
	case first == "~":
		return op.Absolute(typed)
	case filepath.IsAbs(typed):
		// Otherwise, "/scratch" means the top of each folder. The whole computer contains any path, so there it has to exist.
		path := filepath.Clean(typed)
		contains := func(f config.Folder) bool {
			return (f.Path != "/" || r.exists(path)) && (f.Path == path || r.relative(f, path) != "")
		}
		if slices.ContainsFunc(r.folders, contains) {
			return path
		}
	case r.dir == "":
	case first == "." || first == "..":
		return filepath.Join(r.dir, typed)
	case isNested:
		// A name alone stays a pattern for any depth, but a path that the shell has completed starts here.
		path := filepath.Join(r.dir, typed)
		if r.exists(path) && slices.ContainsFunc(r.folders, func(f config.Folder) bool { return r.relative(f, path) != "" }) {
			return path
		}
	}
	return ""
}

// relative returns path relative to f, with slashes, or "" if it is not below f. A symlink at the end is not followed,
// because backups do not follow it either.
func (r patternReader) relative(f config.Folder, path string) string {
	if f.OnDisk() && r.exists(path) {
		if parent, inside := config.Within(f.Path, filepath.Dir(path)); inside && path != filepath.Dir(path) {
			return filepath.ToSlash(filepath.Join(parent, filepath.Base(path)))
		}
	}

	if rel, _ := subpath.Rel(f.Path, path); rel != "." {
		return rel
	}
	return ""
}

// patternForPath returns the pattern of f for the absolute path that typed stands for, or "" if that is not below f.
func (r patternReader) patternForPath(f config.Folder, path, typed string) string {
	rel := r.relative(f, path)
	if rel == "" {
		return ""
	}

	pattern := strings.TrimSuffix(f.Path, "/") + "/" + rel
	isPlain := pattern == strings.TrimRight(typed, "/") && ignore.Escape(rel) == rel
	if r.exists(path) && !isPlain {
		pattern = ignore.Literal(f.Path, rel)
	}
	if strings.HasSuffix(typed, "/") {
		pattern += "/"
	}
	return pattern
}

// spellings returns the patterns that typed may have added to f, whether or not it named a file at the time.
func (r patternReader) spellings(f config.Folder, typed string) []string {
	all := []string{typed, r.translate(typed)[f.Name]}
	for _, existed := range []bool{true, false} {
		r.exists = func(string) bool { return existed }
		all = append(all, r.translate(typed)[f.Name])
	}
	return all
}

// mayMatch reports whether pattern matches a file that the other patterns of f leave in its backups. If it cannot tell,
// as for a bucket or once ctx is done, it returns true.
func mayMatch(ctx context.Context, f config.Folder, pattern string) bool {
	if !f.OnDisk() {
		return true
	}
	others := ignore.Folder(f.Path, slices.DeleteFunc(slices.Clone(f.Exclude), func(p string) bool { return p == pattern }))
	rule := ignore.Folder(f.Path, []string{strings.TrimPrefix(pattern, "!")})
	shares := config.Shares{}.Below(f.Path)

	// The separator makes the walk follow a folder that is itself a symlink.
	err := filepath.WalkDir(f.Path+string(filepath.Separator), func(path string, e fs.DirEntry, unreadable error) error {
		rel, err := filepath.Rel(f.Path, path)
		if unreadable != nil || err != nil || rel == "." {
			return nil // a backup cannot read it either
		}

		rel = filepath.ToSlash(rel)
		switch {
		case rule.Match(rel, e.IsDir()):
			return fs.ErrExist
		case e.IsDir() && (!rule.MayMatchBelow(rel) || others.Match(rel, true) || slices.Contains(shares, path)):
			return fs.SkipDir
		}
		return ctx.Err()
	})
	return err != nil
}
