package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"coffer/backup/change"
	"coffer/backup/internal/scan"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/ignore"
	"coffer/internal/subpath"
)

// BackupOptions configures a backup. Source and Path are required.
type BackupOptions struct {
	Input         // what to read
	Output        // what depends on the target
	scan.Observer // whom to tell
	Request       // what is special about this one backup
}

// Input says what a backup reads. A relative Path is made absolute.
type Input struct {
	scan.Selection

	Source  string   // name of the source; snapshots are compared with earlier ones of the same source
	Host    string   // empty: this host's name
	Sources []string // names of all sources of the machine that are on a disk; stored in the snapshot

	// RereadDir is where the source remembers which unchanged files to read again next; see package reread. If it is empty,
	// only [Request.RereadAll] reads files again.
	RereadDir string

	// Omitted, if not nil, is called after a scan. It returns the paths that only lead to files which the user expects in the
	// backup, relative to Path and with a leading slash. They become exceptions of the snapshot.
	Omitted func(*report.Report) []string
}

// Output holds the options that depend on where a backup is written.
type Output struct {
	Settings []byte // the configuration to store in the snapshot; anyone with the key can read its secrets

	// Detector, if not nil, compares the snapshot with the previous one at any target to detect mass deletions and
	// ransomware, and shares the list of disks with the other targets.
	Detector *change.DetectorConfig

	// FreeSpace, if not nil, makes the backup omit the new and changed files that do not fit into so many bytes; see [ErrOmitted].
	FreeSpace *int64
}

// Request holds what the caller wants of one backup, what it knows about changes, and how it stops the work.
type Request struct {
	Tags          []string
	Time          time.Time // zero: now
	SkipUnchanged bool      // if neither files nor Settings changed, make no snapshot, and return the last one
	RereadAll     bool      // read all files, even if they look unchanged

	// Touched limits the scan to these absolute paths (see [scan.Options] for their form), taking everything else
	// from the snapshot that Baseline remembers. The backup falls back to a full scan if either field is nil or that
	// snapshot cannot be relied on. Every backup updates Baseline.
	Touched  []string
	Baseline *Baseline

	// Changed, if not nil, returns the absolute paths that changed since the last call. A long backup reads them first.
	Changed func() []string

	// CountChanges, if not nil, returns how many of the Files have been written or deleted since they were listed. It is
	// called after a scan that has found a difference, and the snapshot records the result.
	CountChanges func(context.Context) (int64, error)

	// LossSuspectedAt is the last time the target may have lost data, for example because its disk was unplugged.
	// Backup verifies pack sizes against the index unless this Repo has done so since then. If LossSuspectedAt is zero,
	// only the Repo's first backup verifies them.
	LossSuspectedAt time.Time

	// A long backup periodically publishes a checkpoint (an incomplete snapshot), so little work is lost if it is
	// killed.
	CheckpointInterval time.Duration   // time between checkpoints; 0: half an hour
	Stop               <-chan struct{} // when this is closed, Backup publishes a checkpoint and returns ErrStopped

	// StopTimeout, if not 0, makes the cancellation of the context act like Stop, which must be nil. The backup is aborted
	// only if its checkpoint takes longer than this.
	StopTimeout time.Duration
}

// setDefaults checks the options and sets the defaults.
func (o *Input) setDefaults() error {
	if o.Source == "" || o.Path == "" {
		return errors.New("a source needs a name and a path")
	}

	if o.Files == nil {
		path, err := filepath.Abs(o.Path)
		if err != nil {
			return err
		}
		o.Path = filepath.ToSlash(path)
		o.ReadFrom = filepath.ToSlash(o.ReadFrom)
	}

	if o.Host == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("getting the host name: %w", err)
		}
		o.Host = host
	}
	return nil
}

// snapshot returns a snapshot with the metadata from the options, and no files. Its End is now.
func (o *BackupOptions) snapshot() *snapshot.Snapshot {
	s := &snapshot.Snapshot{
		Time:     o.Time,
		End:      time.Now().UTC(),
		Host:     o.Host,
		Source:   o.Source,
		Path:     o.Path,
		Tags:     slices.Sorted(slices.Values(o.Tags)),
		Program:  "coffer",
		Settings: o.Settings,
		Sources:  o.Sources,
	}
	if u, err := user.Current(); err == nil {
		s.User = u.Username
	}
	return s
}

// lockKey returns the name of this source's lock within the cache folder.
func (o *Input) lockKey() string {
	h := sha256.Sum256([]byte(o.Source + "\x00" + o.Path))
	return hex.EncodeToString(h[:16])
}

// comparison returns the options that [change.Compare] needs to distinguish excluded files from deleted ones.
func (o *Input) comparison() change.Options {
	rules := sync.OnceValue(func() ignore.Rules {
		return ignore.Folder(o.Path, o.Exclude).Then(o.AlwaysExclude)
	})
	shares := sync.OnceValue(func() []string {
		if o.Shares == nil {
			return nil
		}
		return o.Shares.Below(o.Path)
	})

	excluded := func(name string, size int64) bool {
		path := filepath.Join(o.Path, name)
		onShare := func(share string) bool { return subpath.Within(share, path) }
		if rules().Excludes(name[1:], false) || slices.ContainsFunc(shares(), onShare) {
			return true
		}

		if o.Files != nil {
			return o.ExcludeLarger > 0 && size > o.ExcludeLarger
		}

		// A file that is still on disk was excluded by a size limit, a cache tag or a file system boundary.
		_, err := os.Lstat(path)
		return err == nil
	}
	return change.Options{Excluded: excluded}
}
