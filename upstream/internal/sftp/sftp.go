// Package sftp implements a backend for SSH servers and cloud drives by speaking SFTP to an ssh or rclone subprocess.
//
// It uses the same file format as a local folder (package layout). Each object is written to a temporary file,
// flushed, checked for length and renamed into place, so a broken connection never leaves a partial object.
package sftp

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	mathrand "math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/sync/errgroup"

	"coffer/internal/errhint"
	"coffer/upstream"
	"coffer/upstream/layout"
)

// Config describes a folder on an SFTP server.
type Config struct {
	Connect Connect // called before the first request, and again after a connection has failed

	Address string // for errors, such as "sftp://nas/backup"
	Path    string // of the folder; relative paths start at the server's start folder

	// CloudDrive is set for a cloud drive behind rclone. Files must then be written sequentially, listings are only
	// eventually consistent, and other processes' changes may be invisible for a few seconds.
	CloudDrive bool

	Retry upstream.RetryPolicy

	// Folders lists directories for Create to make in advance, because if two machines created the same one
	// concurrently, a cloud drive would keep both and show the files of only one. If Folders is empty, Put creates
	// directories as needed, as it always does outside the repositories.
	Folders []string

	ReadOnly bool // the caller only reads, so a copy without hidden files does not get them
}

// Backend is an [upstream.Backend] in a directory on an SFTP server. SFTP has no conditional replace, so Put checks
// its conditions before renaming, which is atomic only with respect to other conditional writes on the same Backend.
type Backend struct {
	config Config

	connecting chan struct{} // the lock of session: full while it is locked
	session    *session      // nil before the first connection

	names   [nameLocks]lock // held from the check of a condition to the rename
	folders lock            // held while folders outside of the repositories are created or removed
	swept   atomic.Int64    // when abandoned files were last removed, in Unix seconds
}

// New returns the backend described by c without connecting to it.
func New(c Config) *Backend {
	b := &Backend{config: c, connecting: make(chan struct{}, 1), folders: make(lock, 1)}
	for i := range b.names {
		b.names[i] = make(lock, 1)
	}
	return b
}

// Open checks that the folder exists and contains a backend.
func (b *Backend) Open(ctx context.Context) error {
	return b.do(ctx, "opening", "", func(s *session) error { return b.explainRoot(ctx, s, b.checkMounted(ctx, s)) })
}

// Create creates the folder and the files of an empty backend, unless they exist.
func (b *Backend) Create(ctx context.Context) error {
	return b.do(ctx, "creating", "", func(s *session) error {
		err := b.checkMounted(ctx, s)
		markerIsMissing := errors.Is(err, upstream.ErrUnavailable) && !errors.Is(err, errConnection)
		if !markerIsMissing {
			return cmp.Or(err, s.form.CheckWritable())
		}
		return b.explainRoot(ctx, s, b.writeMarker(ctx, s))
	})
}

// explainRoot adds to err, which may be nil, that the server lacks even the first folder of the path. Many servers confine
// SFTP to a directory, so that a NAS's /volume1/backup is /backup there.
func (b *Backend) explainRoot(ctx context.Context, s *session, err error) error {
	if err == nil || !path.IsAbs(b.config.Path) || b.config.CloudDrive {
		return err
	}
	first, _, _ := strings.Cut(strings.TrimLeft(b.config.Path, "/"), "/")
	if !errors.Is(s.stat(ctx, "/"+first), fs.ErrNotExist) {
		return err
	}
	return errhint.With(fmt.Errorf("the server's SFTP root has no folder %q: %w", first, err),
		"Paths over SFTP may differ from those in a shell. To see them, log in with sftp and type: ls /\n"+
			"A path in your home folder starts with /~/.")
}

// writeMarker creates the backend's directories and then writes the marker file that identifies the folder as a
// backend.
func (b *Backend) writeMarker(ctx context.Context, s *session) error {
	folders := append([]string{b.tempDir()}, b.config.Folders...)
	slices.Sort(folders)
	if err := b.createFolders(ctx, s, slices.Compact(folders)); err != nil {
		return err
	}
	if err := s.mkdir(ctx, b.path(layout.MetaDir)); err != nil {
		return err
	}

	fill := func(f *file) error {
		_, err := f.Write([]byte(layout.Version))
		return err
	}
	return b.write(ctx, s, layout.Marker, fill, func(temp string) error {
		return b.moveIn(ctx, s, temp, layout.Marker, replaceExisting)
	})
}

// CreateFolders creates additional directories in advance if [Config].Folders is set. Otherwise it does nothing,
// because Put creates them as needed.
func (b *Backend) CreateFolders(ctx context.Context, names []string) error {
	if len(b.config.Folders) == 0 {
		return nil
	}
	return b.do(ctx, "creating folders", "", func(s *session) error { return b.createFolders(ctx, s, names) })
}

// driveTemp is the folder for temporary files on a cloud drive. rclone finds a file only through listings, from which
// some servers omit names that start with a dot. Every drive already has this folder, so two machines cannot create it
// twice; see [Config].Folders.
const driveTemp = "coffer-test"

// tempDir returns the folder for temporary files.
func (b *Backend) tempDir() string {
	if b.config.CloudDrive {
		return driveTemp
	}
	return layout.Tmp
}

const tempSuffix = ".part" // of a file that is being written

// keepFile is a placeholder that createFolders puts in each directory, because some cloud drives do not support empty
// ones. The name cannot collide with an object's file.
const keepFile = "folder"

// createFolders creates folders, each with a placeholder file (keepFile).
func (b *Backend) createFolders(ctx context.Context, s *session, names []string) error {
	if err := s.form.CheckWritable(); err != nil {
		return err
	}

	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(listers)

	createdParents := make(map[string]bool)
	for _, dir := range names {
		// The parent is created first, because concurrent calls would create it twice.
		parent := b.path(path.Dir(dir))
		if !createdParents[parent] {
			createdParents[parent] = true
			if err := s.mkdir(ctx, parent); err != nil {
				return errors.Join(err, group.Wait())
			}
		}

		group.Go(func() error { return b.createFolder(ctx, s, dir) })
	}
	return group.Wait()
}

// createFolder creates one folder with a placeholder file (keepFile).
func (b *Backend) createFolder(ctx context.Context, s *session, dir string) error {
	return call(ctx, s, func() error {
		if err := s.MkdirAll(b.path(dir)); err != nil {
			return err
		}

		f, err := s.Create(b.path(dir + "/" + keepFile))
		if err != nil {
			return err
		}
		_, err = f.Write([]byte("coffer\n"))
		return errors.Join(err, f.Close())
	})
}

// path converts a path relative to the backend's folder into a path on the server.
func (b *Backend) path(name string) string { return path.Join(cmp.Or(b.config.Path, "."), name) }

// checkMounted returns ErrUnavailable if the server's disk seems to be unmounted, because the folder has neither its
// hidden marker file nor coffer.json. If only the marker is missing, the folder is a copy, and the marker is recreated
// where possible.
func (b *Backend) checkMounted(ctx context.Context, s *session) error {
	err := s.stat(ctx, b.path(layout.Marker))
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// The server may hide the marker; see driveTemp.
	if b.config.CloudDrive {
		if err := s.stat(ctx, b.path(driveTemp+"/"+keepFile)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	err = s.stat(ctx, b.path(s.form.TargetFile()))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("folder %s is not mounted, or was never set up: %w", b.config.Path, upstream.ErrUnavailable)
	}
	if err != nil {
		return err
	}

	// The folder is a copy. It can be read even if the marker cannot be written.
	if !b.config.ReadOnly && s.form == layout.Native {
		_ = b.writeMarker(ctx, s)
	}
	return nil
}

// do calls fn with a session, retrying while the backend is unavailable, and adds context to its error.
func (b *Backend) do(ctx context.Context, verb, name string, fn func(*session) error) error {
	err := b.config.Retry.Do(ctx, upstream.RetryAlways, func() error {
		s, err := b.connect(ctx)
		if err != nil {
			return err
		}
		return fn(s)
	})
	return b.describeError(verb, name, err)
}

// describeError adds the action, the object and the address to err. name may be empty.
func (b *Backend) describeError(verb, name string, err error) error {
	switch {
	case err == nil:
		return nil
	case name == "":
		return fmt.Errorf("%s %s: %w", verb, b.config.Address, err)
	}
	return fmt.Errorf("%s %q at %s: %w", verb, name, b.config.Address, err)
}

// Put implements [upstream.Backend]. After a failed connection, it writes the object again if body can seek.
func (b *Backend) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	if err := upstream.CheckMeta(o.Meta); err != nil {
		return upstream.Info{}, b.describeError("storing", name, err)
	}
	if err := upstream.CheckName(name); err != nil {
		return upstream.Info{}, b.describeError("storing", name, err)
	}

	info, err := b.config.Retry.Put(ctx, b, name, body, func() (upstream.Info, error) {
		s, err := b.connect(ctx)
		if err != nil {
			return upstream.Info{}, err
		}
		if err := s.form.CheckWritable(); err != nil {
			return upstream.Info{}, err
		}

		// This check avoids a useless upload. commit checks again.
		if err := b.checkConditions(ctx, s, name, o); err != nil {
			return upstream.Info{}, err
		}
		if !strings.HasPrefix(name, repositories) {
			b.sweepDaily(ctx, s)
		}

		if o.Reserve {
			return b.putReserved(ctx, s, name, body, size, o)
		}
		return b.put(ctx, s, name, body, size, o)
	})
	return info, b.describeError("storing", name, err)
}

// checkConditions returns an error if the conditions of o do not hold.
func (b *Backend) checkConditions(ctx context.Context, s *session, name string, o upstream.PutOptions) error {
	return o.CheckConditions(func() (upstream.Info, error) { return b.describe(ctx, s, name) })
}

// putReserved writes an object, and deletes the reserve file if the disk is full. On success, it removes abandoned files and
// tries to reserve the space again.
func (b *Backend) putReserved(
	ctx context.Context, s *session, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	put := func() (upstream.Info, error) { return b.put(ctx, s, name, body, size, o) }
	release := func() bool { return s.remove(ctx, b.path(layout.Reserve)) == nil }
	info, err := upstream.PutWithReserve(body, 1, put, release)
	if err != nil {
		return upstream.Info{}, err
	}

	// If the disk is still full, a later call creates the reserve.
	_ = b.cleanUp(ctx, s)
	return info, nil
}

// put makes one attempt to write an object. The file holds the content followed by a trailer with the size, ETag and
// metadata.
func (b *Backend) put(
	ctx context.Context, s *session, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	info := upstream.Info{Name: name, Meta: o.Meta}
	fill := func(f *file) (err error) {
		info.Size, err = upstream.CopyBody(ctx, f, body, size)
		if err != nil {
			return err
		}

		var tail []byte
		tail, info.ETag = layout.NewTail(info.Size, o.Meta)
		_, err = f.Write(tail)
		return err
	}

	err := b.write(ctx, s, layout.Path(name), fill, func(temp string) error { return b.commit(ctx, s, temp, name, o) })
	if err != nil {
		return upstream.Info{}, err
	}
	info.ModTime = time.Now()
	return info, nil
}

// write creates the file dst by way of a temporary file. The fill callback writes the content, and the commit
// callback renames the finished file into place. On error, the temporary file is removed.
func (b *Backend) write(
	ctx context.Context, s *session, dst string, fill func(*file) error, commit func(temp string) error,
) error {
	temp := b.newTempPath()
	f, err := b.createTemp(ctx, s, temp, dst)
	if err != nil {
		return b.detectFullDisk(ctx, s, err)
	}

	// detectFullDisk comes first, because it measures the free space, and abandon frees some.
	fail := func(err error) error {
		err = b.detectFullDisk(ctx, s, err)
		f.abandon()
		return err
	}

	if err := fill(f); err != nil {
		return fail(err)
	}
	if err := f.finish(); err != nil {
		return fail(err)
	}
	if err := commit(temp); err != nil {
		return fail(err)
	}
	return nil
}

// newTempPath returns an unused path for a temporary file on the server.
func (b *Backend) newTempPath() string { return b.path(b.tempDir() + "/" + rand.Text() + tempSuffix) }

// createTemp creates the temporary file temp, which will become dst.
func (b *Backend) createTemp(ctx context.Context, s *session, temp, dst string) (*file, error) {
	f, err := s.create(ctx, temp)

	// Do not retry for the marker, which makeDir depends on.
	if !errors.Is(err, fs.ErrNotExist) || dst == layout.Marker {
		return f, err
	}

	// The disk or the empty folder is gone.
	if err := b.makeDir(ctx, s, b.tempDir()); err != nil {
		return nil, err
	}
	return s.create(ctx, temp)
}

// rename moves the finished file temp to dst. If dst exists and the replace flag is not set, it returns ErrExists.
// Replacing a file is atomic only if the server supports the posix-rename extension.
func (b *Backend) rename(ctx context.Context, s *session, temp, dst string, replace bool) error {
	if _, posix := s.HasExtension("posix-rename@openssh.com"); replace && posix {
		return call(ctx, s, func() error { return s.PosixRename(temp, dst) })
	}

	err := call(ctx, s, func() error { return s.Rename(temp, dst) })
	if err == nil || ctx.Err() != nil {
		return err
	}

	// Plain SFTP does not rename over an existing file, and has no error code for it.
	if s.stat(ctx, dst) != nil {
		return err
	}
	if !replace {
		return upstream.ErrExists
	}
	return call(ctx, s, func() error { return b.replaceInSteps(s, temp, dst) })
}

// replaceInSteps replaces dst with temp using plain renames. The server may reject a rename for any reason, so the
// old file is first moved aside, and is put back on failure.
func (b *Backend) replaceInSteps(s *session, temp, dst string) error {
	aside := b.newTempPath()
	if err := s.Rename(dst, aside); err != nil {
		return err
	}
	if err := s.Rename(temp, dst); err != nil {
		return errors.Join(err, s.Rename(aside, dst))
	}
	return s.Remove(aside)
}

// makeDir creates a directory inside the backend's folder, unless the disk is not mounted.
func (b *Backend) makeDir(ctx context.Context, s *session, dir string) error {
	if err := b.checkMounted(ctx, s); err != nil {
		return err
	}
	return s.mkdir(ctx, b.path(dir))
}

// Get implements [upstream.Backend]. The reader resumes an interrupted download. Objects in a backup repository can
// be read even if their file's trailer is damaged; see [layout.Salvageable].
func (b *Backend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	r, info, err := b.config.Retry.Get(ctx, off, n, func(off, n int64) (io.ReadCloser, upstream.Info, error) {
		s, err := b.connect(ctx)
		if err != nil {
			return nil, upstream.Info{}, err
		}
		f, info, err := b.open(ctx, s, name)
		if layout.Salvageable(name, err) {
			f, info, err = b.openOnce(ctx, s, name, layout.WithoutTail)
		}
		if err != nil {
			return nil, info, err
		}

		off, n = upstream.ClipRange(off, n, info.Size)
		buffered := bufio.NewReaderSize(io.NewSectionReader(f, off, n), int(min(n, maxPiece)))
		return readCloser{buffered, f}, info, nil
	})
	return r, info, b.describeError("reading", name, err)
}

type readCloser struct {
	io.Reader
	io.Closer
}

func (b *Backend) Head(ctx context.Context, name string) (info upstream.Info, err error) {
	err = b.do(ctx, "describing", name, func(s *session) error {
		info, err = b.describe(ctx, s, name)
		return err
	})
	return info, err
}

// describe is Head without retries.
func (b *Backend) describe(ctx context.Context, s *session, name string) (upstream.Info, error) {
	f, info, err := b.open(ctx, s, name)
	if err != nil {
		return upstream.Info{}, err
	}
	return info, f.Close()
}

// confirmFailure calls fn and retries once if the failure may be due to rclone's directory cache being stale. That is
// possible when a cloud drive rejects a request or returns a damaged file. The retry waits until the cache has expired.
func (b *Backend) confirmFailure(ctx context.Context, fn func() error) error {
	err := fn()
	if !b.config.CloudDrive || !isServerReply(err) || errors.Is(err, fs.ErrNotExist) {
		return err
	}

	select {
	case <-time.After(listingAge):
		return fn()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// open opens an object's file and reads the object's Info from the file's trailer.
func (b *Backend) open(ctx context.Context, s *session, name string) (f *reader, info upstream.Info, err error) {
	if err := upstream.CheckName(name); err != nil {
		return nil, upstream.Info{}, err
	}

	err = b.confirmFailure(ctx, func() error {
		f, info, err = b.openOnce(ctx, s, name, layout.Strict)
		return err
	})
	return f, info, err
}

// openOnce opens an object's file and reads the object's Info with the given Describer. A missing file is reported as
// [upstream.ErrNotExist] only if the server's disk is mounted.
func (b *Backend) openOnce(
	ctx context.Context, s *session, name string, describer layout.Describer,
) (*reader, upstream.Info, error) {
	path := b.path(s.form.Path(name))
	f, err := s.open(ctx, path, func(read func() error) error { return b.classifyRead(ctx, s, path, read) })
	if errors.Is(err, fs.ErrNotExist) {
		err = cmp.Or(b.checkMounted(ctx, s), upstream.ErrNotExist)
	}
	if err != nil {
		return nil, upstream.Info{}, err
	}

	info, err := describer(s.form, f, f.length)
	if err != nil {
		return nil, upstream.Info{}, errors.Join(err, f.Close())
	}
	info.Name = name
	info.ModTime = f.modTime
	return f, info, nil
}

// classifyRead calls the callback, which reads the file at path, and diagnoses a failure. SFTP reports a bad sector and
// a missing disk in the same way, so classifyRead tries other files. If they fail too, it returns
// [upstream.ErrUnavailable]. Otherwise it retries once, and reports a second failure as [upstream.ErrDamaged]. Errors
// from a cloud drive are returned unchanged.
func (b *Backend) classifyRead(ctx context.Context, s *session, path string, read func() error) error {
	err := read()
	if b.config.CloudDrive || !isFailure(err) {
		return err
	}

	if !b.diskResponds(ctx, s, path) {
		return fmt.Errorf("the server cannot read its disk: %w: %w", upstream.ErrUnavailable, err)
	}

	if err = read(); isFailure(err) {
		return fmt.Errorf("%w: the server cannot read this file from its disk: %w", upstream.ErrDamaged, err)
	}
	return err
}

// diskResponds reports whether the server's disk still works after a read error at the given path. It tests the disk
// by reading other files. SFTP cannot bypass the server's page cache, so diskResponds reads at random offsets in large
// files, which are unlikely to be cached. It uses small files only if there are no large ones.
func (b *Backend) diskResponds(ctx context.Context, s *session, failed string) bool {
	const wanted, tries = 32, 3
	var probeFiles []string
	read := func(dir string) ([]fs.DirEntry, error) { return b.readDir(ctx, s, dir) }
	for _, prefix := range []string{repositories, "s3/"} {
		err := s.form.List(ctx, prefix, "", listers, read, func(i upstream.Info) error {
			if len(probeFiles) == wanted {
				return fs.SkipAll
			}
			if path := b.path(s.form.Path(i.Name)); i.Size > maxPiece && path != failed {
				probeFiles = append(probeFiles, path)
			}
			return nil
		})
		if err != nil && !errors.Is(err, fs.SkipAll) {
			return false
		}
	}
	if len(probeFiles) == 0 {
		small := []string{b.path(layout.Marker), b.path(s.form.TargetFile())}
		probeFiles = slices.DeleteFunc(small, func(path string) bool { return path == failed })
	}

	first := mathrand.IntN(len(probeFiles))
	for i := range tries {
		f, err := s.open(ctx, probeFiles[(first+i)%len(probeFiles)], func(read func() error) error { return read() })
		if err != nil {
			continue
		}
		_, err = f.ReadAt(make([]byte, 1), mathrand.Int64N(max(f.length, 1)))
		if errors.Join(err, f.Close()) == nil {
			return true
		}
	}
	return false
}

// isFailure reports whether err is the generic SFTP status SSH_FX_FAILURE.
func isFailure(err error) bool {
	status, ok := errors.AsType[*sftp.StatusError](err)
	return ok && status.FxCode() == sftp.ErrSSHFxFailure
}

func (b *Backend) EventuallyConsistent() bool { return b.config.CloudDrive }

func (b *Backend) Locker() upstream.Locker { return nil }

func (b *Backend) Parity() upstream.Parity { return nil }

// listers is the number of folders that List reads at once.
const listers = 8

// List implements [upstream.Backend]. After a failed connection, it continues after the last name that fn has received.
func (b *Backend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	var fnErr error
	err := b.do(ctx, "listing", prefix, func(s *session) error {
		read := func(dir string) ([]fs.DirEntry, error) { return b.readDir(ctx, s, dir) }
		return s.form.List(ctx, prefix, after, listers, read, func(i upstream.Info) error {
			// A retry continues after this name.
			after = i.Name

			// An error of fn must not cause a retry.
			fnErr = fn(i)
			if fnErr != nil {
				return fs.SkipAll
			}
			return nil
		})
	})
	return cmp.Or(fnErr, err)
}

// readDir lists a folder for [layout.Form.List].
func (b *Backend) readDir(ctx context.Context, s *session, dir string) ([]fs.DirEntry, error) {
	files, err := s.readDir(ctx, b.path(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, b.checkMounted(ctx, s)
	}

	entries := make([]fs.DirEntry, 0, len(files))
	for _, f := range files {
		entries = append(entries, fs.FileInfoToDirEntry(f))
	}

	// An empty folder may be the mount point of a disk that is not mounted.
	if err == nil && len(entries) == 0 {
		err = b.checkMounted(ctx, s)
	}
	return entries, err
}

// maxCopies limits how many files of the same name Delete removes. rclone reveals a duplicate only after its cache
// expires, so one may survive until the next prune.
const maxCopies = 100

// Delete implements [upstream.Backend]. A cloud drive can hold several files of the same name, so Delete repeats the
// removal until the server answers "not found". It then checks that the disk is mounted, since an unmounted disk
// would give the same answer.
func (b *Backend) Delete(ctx context.Context, name string) error {
	return b.do(ctx, "deleting", name, func(s *session) error {
		if err := errors.Join(s.form.CheckWritable(), upstream.CheckName(name)); err != nil {
			return err
		}

		for range maxCopies {
			err := b.confirmFailure(ctx, func() error { return s.remove(ctx, b.path(layout.Path(name))) })
			if errors.Is(err, fs.ErrNotExist) {
				b.removeEmptyFolders(ctx, s, name)
				return b.checkMounted(ctx, s)
			}
			if err != nil {
				return err
			}
		}
		return fmt.Errorf("the server still shows it after %d deletions", maxCopies)
	})
}

// detectFullDisk wraps err in [upstream.ErrFull] if the disk is full. SFTP has no specific status for that, so it
// checks the error text and the free space.
func (b *Backend) detectFullDisk(ctx context.Context, s *session, err error) error {
	if !isFailure(err) {
		return err
	}

	if strings.Contains(strings.ToLower(err.Error()), "no space") || b.free(ctx, s) < minFree {
		return fmt.Errorf("%w: %w", upstream.ErrFull, err)
	}
	return err
}

func (b *Backend) Free(ctx context.Context) (free int64, err error) {
	err = b.do(ctx, "measuring", "", func(s *session) error {
		free = b.free(ctx, s)
		return nil
	})
	return free, err
}

// free returns the free space of the server's disk, or [math.MaxInt64] if the server does not report it.
func (b *Backend) free(ctx context.Context, s *session) int64 {
	if _, ok := s.HasExtension("statvfs@openssh.com"); !ok {
		return math.MaxInt64
	}

	disk, err := request(ctx, s, func() (*sftp.StatVFS, error) { return s.StatVFS(b.path(layout.MetaDir)) })
	if err != nil || disk.Blocks == 0 {
		return math.MaxInt64
	}
	return int64(min(disk.Bavail*disk.Frsize, math.MaxInt64))
}

// minFree is the free space, in bytes, below which a failed write counts as a full disk.
const minFree = 1 << 20
