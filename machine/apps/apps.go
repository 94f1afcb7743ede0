// Package apps backs up application data that cannot simply be copied from a folder. It discovers Docker projects and
// database servers, dumps and loads their contents, and runs the commands specified in the configuration.
package apps

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/internal/ignore"
)

// discoveryTimeout is the timeout for discovery queries to Docker and database servers.
const discoveryTimeout = time.Minute

// output runs a program as the named user ("" for the current user) and returns its output with surrounding white
// space removed. The reader supplies standard input and may be nil.
func output(ctx context.Context, username string, in io.Reader, args ...string) (string, error) {
	out := tail{limit: 32 << 20} // a container may print without end
	err := run(ctx, username, args, in, &out)
	return strings.TrimSpace(string(out.data)), err
}

// Volume is a folder or file in which a Docker project stores data.
type Volume struct{ Project, Path string }

// Discover finds the Docker volumes and databases that a backup of dir also needs. It omits those that cfg
// already covers.
//
// The volumes belong to Docker Compose projects in dir, but are stored elsewhere. The servers are running databases
// with data in dir or in those projects' volumes.
//
// An error means that Docker could not be queried. The other results are still valid.
func Discover(ctx context.Context, cfg *config.Settings, dir string) (volumes []Volume, servers []Server, err error) {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()

	// places collects dir and every folder mounted by the Docker projects in it.
	places := []string{dir}
	inPlaces := func(p string) bool {
		return slices.ContainsFunc(places, func(place string) bool {
			_, in := config.Within(place, p)
			return in
		})
	}

	containers, err := Containers(ctx)
	for _, c := range containers {
		project, at := c.Project()
		if _, in := config.Within(dir, at); at == "" || !in {
			continue
		}
		for _, p := range c.Folders() {
			if !inPlaces(p) && folderContaining(cfg, p) == nil && !HasDump(cfg, p) {
				volumes = append(volumes, Volume{project, p})
			}
			places = append(places, p)
		}
	}
	return volumes, FindServers(ctx, func(p string) bool { return inPlaces(p) && !HasDump(cfg, p) }), err
}

// ProjectVolumes yields the volumes of each Compose project whose directory is backed up, together with the folder that contains
// the project. It omits volumes that a dump replaces, and folders with a pre-backup command, whose user takes care of
// applications. Without a Docker that answers, it yields nothing.
func ProjectVolumes(ctx context.Context, cfg *config.Settings) iter.Seq2[config.Folder, Volume] {
	return func(yield func(config.Folder, Volume) bool) {
		if _, simulated := env.As[disk.Env](); simulated || !slices.ContainsFunc(cfg.Folders, func(f config.Folder) bool { return f.OnDisk() }) {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
		defer cancel()

		containers, _ := Containers(ctx) // most machines have no Docker
		for _, c := range containers {
			project, dir := c.Project()
			f := folderContaining(cfg, dir)
			if dir == "" || f == nil || f.Before != "" {
				continue
			}
			for _, p := range c.Folders() {
				if !HasDump(cfg, p) && !yield(*f, Volume{project, p}) {
					return
				}
			}
		}
	}
}

// folderContaining returns a configured folder whose backups include dir, or nil.
func folderContaining(cfg *config.Settings, dir string) *config.Folder {
	for _, f := range cfg.Folders {
		at, in := config.Within(f.Path, dir)
		// The backups lack dir if a pattern excludes dir or a folder above it.
		for rules := ignore.Folder(f.Path, f.Exclude); in && at != "."; at = path.Dir(at) {
			in = !rules.Match(at, true)
		}
		if in && len(f.Command) == 0 && f.Bucket == "" {
			return &f
		}
	}
	return nil
}

// InFolders reports whether the server's files are inside a configured folder.
func (s Server) InFolders(cfg *config.Settings) bool { return folderContaining(cfg, s.Dir) != nil }

// HasDump reports whether the settings include a dump of the database server whose data is in dir. See [Server.Dump].
func HasDump(cfg *config.Settings, dir string) bool {
	return slices.ContainsFunc(cfg.Folders, func(f config.Folder) bool { return f.Path == dir+".sql" })
}

// Undumped returns the running database servers that need a dump but have none configured. A server needs a dump if
// its data files are in a backed-up folder.
//
// Undumped ignores an unreachable server in a hidden directory, because many desktop programs run a private database
// as a cache. It also ignores folders with a pre-backup command, which may stop the server and so make its files safe
// to copy.
func Undumped(ctx context.Context, cfg *config.Settings) []Server {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	all := FindServers(ctx, func(p string) bool { return needsDump(cfg, p) })
	return slices.DeleteFunc(all, func(s Server) bool {
		return s.Err != nil && isHidden(folderContaining(cfg, s.Dir), s.Dir)
	})
}

// needsDump reports whether a server in dir would have its files copied while it runs, and has no dump.
func needsDump(cfg *config.Settings, dir string) bool {
	f := folderContaining(cfg, dir)
	return f != nil && f.Before == "" && !HasDump(cfg, dir)
}

// isHidden reports whether any component of dir's path below the folder f starts with a dot. It returns false if f is
// nil.
func isHidden(f *config.Folder, dir string) bool {
	if f == nil {
		return false
	}
	at, _ := config.Within(f.Path, dir)
	return at != "." && strings.Contains("/"+at, "/.")
}

// dumpPatterns returns exclude patterns for the files of a database that is backed up as an SQL dump instead. The
// patterns are relative to folder. The result is nil if the data directory is not below folder.
//
// The dump's own path, DATADIR.sql, is excluded too, because an old dump restored there would hide newer ones. Symlinks
// in these two paths are not followed, since the database user could point them at other users' files.
func dumpPatterns(folder string, dump config.Folder) []string {
	s, ok := ServerOf(dump)
	if ok && !config.OnShare(folder) {
		_, folder, _ = config.ExistingPrefix(folder)
	}
	rel, err := filepath.Rel(folder, s.Dir)
	if !ok || err != nil || rel == "." || !filepath.IsLocal(rel) {
		return nil
	}
	return []string{config.ExactPattern(rel), config.ExactPattern(rel + ".sql")}
}

// DumpedExcludes returns exclude patterns for the backup of the given folder. The patterns match the files of each
// database server that is backed up as a dump instead. See [dumpPatterns].
func DumpedExcludes(cfg *config.Settings, folder string) (patterns []string) {
	for _, f := range cfg.Folders {
		patterns = append(patterns, dumpPatterns(folder, f)...)
	}
	return patterns
}

// dumpFailureGrace is how long dumps may fail before backups fall back to copying the server's files. The fallback is
// delayed because dumps also fail while a server is starting, and the files of a running server are a poor
// substitute.
const dumpFailureGrace = 24 * time.Hour

// failureFile returns the path of a marker that exists while dumps of f are failing. Its mtime is the time of the
// first failure.
func failureFile(cfg *config.Settings, f config.Folder) string {
	return filepath.Join(cfg.StateDir, fmt.Sprintf("dump-failed-%.8x", sha256.Sum256([]byte(f.Name))))
}

// RecordDumpResult records whether f's dump command is failing, given the result err of its backup. [IncludeUndumped] uses this
// record to fall back to copying the database's files. Errors in writing the record are ignored, because the failing
// backup is reported anyway.
func RecordDumpResult(cfg *config.Settings, f config.Folder, err error) {
	if file := failureFile(cfg, f); err == nil {
		_ = os.Remove(file)
	} else if errors.Is(err, ErrNoOutput) && !disk.Exists(file) {
		_ = os.WriteFile(file, nil, 0o600)
	}
}

// IncludeUndumped makes the backup of folder fall back to a database's raw files if there is no usable SQL dump. It does
// so by removing the database's exclude patterns from o (see [DumpedExcludes]).
//
// The fallback applies if repo has no dump, if dumps have been failing for over a day, or if the data directory no
// longer holds a database.
func IncludeUndumped(ctx context.Context, cfg *config.Settings, repo *backup.Repo, folder string, o *backup.Input) {
	for _, f := range cfg.Folders {
		patterns := dumpPatterns(folder, f)
		if patterns == nil {
			continue
		}

		all, _ := repo.Snapshots(ctx) // after an error, the files are copied
		saved := slices.ContainsFunc(repo.Own(all), func(s *snapshot.Snapshot) bool { return s.Source == f.Name })
		failure, err := os.Stat(failureFile(cfg, f))
		failing := err == nil && time.Since(failure.ModTime()).Abs() > dumpFailureGrace
		if s, _ := ServerOf(f); !saved || failing || !s.Exists() {
			o.AlwaysExclude = slices.DeleteFunc(slices.Clone(o.AlwaysExclude), func(p string) bool {
				return slices.Contains(patterns, p)
			})
		}
	}
}
