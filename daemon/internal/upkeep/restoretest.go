package upkeep

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/choose"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/safepath"
	"coffer/machine"
	"coffer/machine/apps"
)

// Limits for a single restore test.
const (
	maxFiles = 20       // of each folder
	maxTries = 400      // number of calls of randomFile, which may find no file
	maxBytes = 32 << 20 // for each folder; larger files are skipped
)

// restoreTestDir returns the private scratch directory for restore tests of repo. Each target has its own because
// targets are tested concurrently.
func (r runner) restoreTestDir(repo *backup.Repo) string {
	return filepath.Join(r.CacheDir, "rehearsal", repo.Store.TargetID())
}

// sample is a file chosen for a restore test.
type sample struct {
	name  string // within the snapshot
	entry snapshot.Entry
}

// testTarget runs a restore test in the repository that receives new backups.
func (r runner) testTarget(
	ctx context.Context, _ *machine.Target, repos []*machine.Repository, _ Subset,
) (Result, error) {
	for _, repo := range repos {
		if repo.Active {
			return r.restoreTest(ctx, repo.Repo)
		}
	}
	return Result{}, nil
}

// restoreTest checks that the backups in repo can be restored. It restores sample files from each folder's newest
// snapshot and verifies their metadata. If the original file is unchanged, it compares the contents too. Database dumps
// are tested by loading them into an empty server. The result has no text if nothing could be tested.
func (r runner) restoreTest(ctx context.Context, repo *backup.Repo) (Result, error) {
	all, err := repo.Snapshots(ctx)

	// Continue with the readable snapshots. The "check" task reports the others.
	if err != nil && len(all) == 0 {
		return Result{}, err
	}
	newest := currentSnapshots(repo, all, r.Host)

	// An interrupted restore test may have left files behind.
	if err := removeRestored(r.restoreTestDir(repo)); err != nil {
		return Result{}, fmt.Errorf("deleting the last restore test: %w", err)
	}
	defer func() { _ = removeRestored(r.restoreTestDir(repo)) }() // the next restore test reports a failure

	files := 0
	bad := 0
	var dumps problem.List
	var rejected error
	for _, folder := range r.Folders {
		s := newest[folder.Name]
		if s == nil {
			continue
		}
		n, wrong, err := r.testFolder(ctx, repo, s)
		if err != nil {
			return Result{}, fmt.Errorf("testing a restore of %s: %w", folder.Name, err)
		}
		files += n
		bad += wrong

		if server, ok := apps.ServerOf(folder); ok && !folder.Unapproved && s.IsStream() {
			// Any database user can make a dump fail, which must not keep the other folders from being tested.
			if err := testDump(ctx, repo, s, server, &dumps); errors.Is(err, apps.ErrDumpRejected) {
				rejected = cmp.Or(rejected, err)
			} else if err != nil {
				return Result{}, err
			}
		}
	}

	if bad > 0 {
		return Result{}, newDamageError(fmt.Errorf("%d of %d files failed the restore test", bad, files),
			advice.Do("Run a full check", action.Check))
	}
	if rejected != nil {
		return Result{}, rejected
	}

	loaded := func(dump problem.Problem) bool { return dump.Severity != problem.Warning }
	if files == 0 && !slices.ContainsFunc(dumps, loaded) {
		return Result{Dumps: dumps}, nil
	}
	text := fmt.Sprintf("Restore test: %d of %s verified", files, human.Count(files, "file"))
	return Result{Text: text, Dumps: dumps}, nil
}

// currentSnapshots returns the snapshots that a restore of the given host would use by default, keyed by source folder.
func currentSnapshots(repo *backup.Repo, all []*snapshot.Snapshot, host string) map[string]*snapshot.Snapshot {
	var own []choose.Backup
	for _, s := range all {
		if s.Host == host {
			own = append(own, choose.Backup{Snapshot: s, Repo: repo})
		}
	}

	current := make(map[string]*snapshot.Snapshot)
	for _, b := range choose.Current(own, time.Time{}) {
		current[b.Source] = b.Snapshot
	}
	return current
}

// testDump loads the database dump in snapshot s into an empty database server and appends the outcome to the
// findings. It returns a [DamageError] error if the server rejects the dump. If the server cannot be started, it only adds
// a warning.
func testDump(
	ctx context.Context, repo *backup.Repo, s *snapshot.Snapshot, server apps.Server, found *problem.List,
) error {
	file, err := repo.ReadFile(ctx, s, s.File())
	if err != nil {
		return err
	}

	// Record read errors, so that a failing target is not mistaken for a dump that the server refuses.
	dump := &errorRecorder{reader: file}
	tables, err := server.RestoreTest(ctx, dump, file.Size())
	switch {
	case dump.err != nil || ctx.Err() != nil:
		return fmt.Errorf("reading %s: %w", s.Source, cmp.Or(ctx.Err(), dump.err))
	case errors.Is(err, apps.ErrDumpRejected):
		return newDamageError(fmt.Errorf("%s: %w", s.Source, err),
			advice.Do("Inspect it", action.PipeFile.For(s.Source, "less")))
	case err != nil:
		found.Warn(problem.Dump, nil, "%s was not loaded: %s", s.Source, strings.ReplaceAll(err.Error(), "\n", " "))
		return nil
	}
	found.OK(problem.Dump, "An empty %s server loaded %s from %s", server.Name, human.Count(tables, "table"), s.Source)
	return nil
}

// errorRecorder wraps a reader and records its first error other than io.EOF.
type errorRecorder struct {
	reader io.Reader
	err    error
}

func (r *errorRecorder) Read(b []byte) (int, error) {
	n, err := r.reader.Read(b)
	if err != io.EOF {
		r.err = cmp.Or(r.err, err)
	}
	return n, err
}

// testFolder restores a random sample of files from s, and returns how many it tested and how many failed.
func (r runner) testFolder(
	ctx context.Context, repo *backup.Repo, s *snapshot.Snapshot,
) (files, bad int, err error) {
	samples, err := pickSamples(ctx, repo, s)
	if err != nil || len(samples) == 0 {
		return 0, 0, err
	}

	o := restore.Options{To: filepath.Join(r.restoreTestDir(repo), s.ID), Verify: true}
	for _, x := range samples {
		o.Paths = append(o.Paths, x.name)
	}

	result, err := repo.Restore(ctx, s, o)
	if err != nil {
		return 0, 0, err
	}
	for _, f := range result.Failed {
		r.log.Error("restore test: not restored", zap.String("file", f.Path), zap.String("error", f.Err))
	}

	// Other failures, such as a lack of space on this machine, say nothing about the backup.
	isDamage := func(f report.FileError) bool { return f.Cause == report.CauseDamaged }
	if len(result.Failed) > 0 && !slices.ContainsFunc(result.Failed, isDamage) {
		return 0, 0, errhint.With(errors.New(result.Failed[0].Err), "The test needs free space on the disk with "+r.CacheDir+".")
	}

	for _, x := range samples {
		err := compare(restoredPath(o.To, x.name, result.Renamed), filepath.Join(s.TopDir(), x.name), x.entry)
		switch {
		case errors.Is(err, errOriginalUnreadable):
			r.log.Warn("restore test", zap.String("folder", s.Source), zap.String("file", x.name), zap.Error(err))
		case err != nil:
			bad++
			r.log.Error("restore test", zap.String("folder", s.Source), zap.String("file", x.name), zap.Error(err))
		}
	}

	// A file that was not restored usually fails the comparison, too, so the two counts are not added.
	return len(samples), max(bad, len(result.Failed)), removeRestored(o.To)
}

// removeRestored is like [os.RemoveAll], but also deletes directories that were restored with a read-only mode, such as
// those in Go's module cache.
func removeRestored(dir string) error {
	// Any failure that matters also makes RemoveAll fail.
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			_ = os.Chmod(path, 0o700)
		}
		return nil
	})
	return os.RemoveAll(dir)
}

// restoredPath returns the path of the named file after a restore into dir. This is normally dir/name, but a restore
// renames path elements that the file system rejects, such as names with a colon on exFAT. The last argument lists
// those renames.
func restoredPath(dir, name string, renamed []report.Rename) string {
	for element := range strings.SplitSeq(name, "/") {
		wanted := filepath.Join(dir, element)
		if i := slices.IndexFunc(renamed, func(r report.Rename) bool { return filepath.Clean(r.Path) == wanted }); i >= 0 {
			element = renamed[i].Name
		}
		dir = filepath.Join(dir, element)
	}
	return dir
}

// pickSamples returns up to maxFiles distinct random files from s, totalling at most maxBytes.
func pickSamples(ctx context.Context, repo *backup.Repo, s *snapshot.Snapshot) ([]sample, error) {
	seen := make(map[string]bool)
	var all []sample
	total := int64(0)
	for tries := 0; tries < maxTries && len(all) < maxFiles; tries++ {
		x, ok, err := randomFile(ctx, repo, s)
		if err != nil {
			return nil, err
		}
		if ok && !seen[x.name] && total+x.entry.Size <= maxBytes {
			seen[x.name] = true
			total += x.entry.Size
			all = append(all, x)
		}
	}
	return all, nil
}

// randomFile descends from the root of s through random directories until it reaches a file. It returns false if it
// ends up in a directory without usable entries or at a file that cannot be compared.
func randomFile(ctx context.Context, repo *backup.Repo, s *snapshot.Snapshot) (sample, bool, error) {
	name := ""
	for {
		all, err := repo.List(ctx, s, name)
		all = slices.DeleteFunc(all, func(e *snapshot.Handle) bool {
			return e.Missing || tree.IsTemporary(e.Name) || (e.Type != "file" && !e.Dir())
		})
		if len(all) == 0 {
			return sample{}, false, err
		}
		one := all[rand.IntN(len(all))].Entry
		name = strings.TrimPrefix(name+"/"+one.Name, "/")
		if one.Type == "file" {
			return sample{name, one}, !one.Changed, nil // a file that changed during the backup cannot be compared
		}
	}
}

// errOriginalUnreadable indicates that the local original could not be read, which says nothing about its backup.
var errOriginalUnreadable = errors.New("the original cannot be read")

// isStorable reports whether t lies between the end of 1980 and now, a range of timestamps that every file system can
// store. Outside this range support varies: some file systems start in 1980, and some end in 2038.
func isStorable(t time.Time) bool { return t.Year() > 1980 && t.Before(time.Now()) }

// dropsMode reports whether the file system of dir cannot store these permissions. exFAT and many network shares give
// every file the same mode.
func dropsMode(dir string, mode os.FileMode) bool {
	probe, err := os.CreateTemp(dir, "mode")
	if err != nil {
		return false
	}
	defer os.Remove(probe.Name())
	defer probe.Close()

	if probe.Chmod(mode) != nil {
		return true
	}
	info, err := probe.Stat()
	return err == nil && info.Mode().Perm() != mode
}

// compare verifies a restored file. Its metadata must match the snapshot entry e. Its content must match the original
// file, unless that has changed since the backup. If reading the original fails, the error wraps errOriginalUnreadable.
func compare(restored, original string, e snapshot.Entry) error {
	info, err := os.Stat(restored)
	if err != nil {
		return err
	}

	// The cache may be on a different file system, whose timestamps have less precision and range.
	wrongTime := isStorable(e.ModTime) && !choose.EqualAfterRounding(e.ModTime, info.ModTime())
	mode := os.FileMode(e.Mode).Perm()
	wrongMode := info.Mode().Perm() != mode && !dropsMode(filepath.Dir(restored), mode)
	if info.Size() != e.Size || wrongTime || wrongMode {
		return fmt.Errorf("restored with %d bytes of %v, mode %v; want %d of %v, %#o", info.Size(), info.ModTime(),
			info.Mode(), e.Size, e.ModTime, e.Mode)
	}

	// Now compare the content with the original. If that is missing, inaccessible or modified, the comparison proves
	// nothing and is skipped.
	if info, err := os.Lstat(original); err != nil || !info.Mode().IsRegular() || osfs.InCloud(original) {
		return nil
	}

	// Open the file through os.Root, so that users of Windows can still rename it while it is open.
	dir, err := safepath.OpenRoot(filepath.Dir(original))
	if err != nil {
		return nil
	}
	defer dir.Close()

	// Without O_NONBLOCK, the call would hang if the file has become a FIFO.
	h, err := dir.OpenFile(filepath.Base(original), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil // it was deleted, or its permissions have changed
	}
	defer h.Close()

	unchanged := func() bool {
		info, err := h.Stat()
		return err == nil && info.Mode().IsRegular() && info.Size() == e.Size && info.ModTime().Equal(e.ModTime)
	}
	if !unchanged() {
		return nil
	}

	restoredContent, err := os.ReadFile(restored)
	if err != nil {
		return err
	}
	originalContent, err := io.ReadAll(io.LimitReader(h, e.Size+1))
	if err != nil {
		return fmt.Errorf("%w: %w", errOriginalUnreadable, err)
	}

	// Check again, since the original may have been modified while it was being read.
	if !bytes.Equal(restoredContent, originalContent) && unchanged() {
		return errors.New("its content differs from the file here, which has the same size and time")
	}
	return nil
}
