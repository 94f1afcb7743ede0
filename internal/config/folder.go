package config

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"coffer/internal/action"
	"coffer/internal/calendar"
	"coffer/internal/errhint"
	"coffer/internal/subpath"
)

// Folder is something to back up: a directory, a file, the output of a command, or a bucket of the S3 gateway.
type Folder struct {
	Name           string   `toml:"-"`                             // Path as FolderName shortens it
	Path           string   `toml:"path,omitempty"`                // a directory or file; with Command or Bucket, the path that the backups show
	Bucket         string   `toml:"bucket,omitempty"`              // back up this bucket of the S3 gateway; then Path is /s3/BUCKET by default
	Exclude        []string `toml:"exclude,omitempty"`             // patterns as in .gitignore, relative to Path
	ExcludeLarger  Size     `toml:"exclude_larger,omitempty"`      // exclude larger files; 0: no limit
	ExcludeCaches  bool     `toml:"exclude_caches,omitempty"`      // exclude the content of directories with a CACHEDIR.TAG
	OneFileSystem  bool     `toml:"one_file_system,omitempty"`     // exclude other file systems that are mounted below Path
	Schedule       []string `toml:"schedule,omitzero"`             // overrides Settings.Schedule, even if it is empty
	Command        []string `toml:"command,omitempty"`             // back up the output of this program
	Before         string   `toml:"before,omitempty"`              // shell command to run first; if it fails, there is no backup
	After          string   `toml:"after,omitempty"`               // shell command that always runs afterwards
	ReadFrom       string   `toml:"read_from,omitempty"`           // read the files from this file system snapshot of Path, which Before creates
	User           string   `toml:"user,omitempty"`                // user for the commands; default: the user of the service
	Unapproved     bool     `toml:"unapproved,omitempty"`          // the commands came from a stolen machine: run none of them, and make no backup
	ScanOnly       bool     `toml:"scan_only,omitempty"`           // do not watch for changes: for network file systems, and for more folders than the system can watch
	Quiet          Duration `toml:"quiet,omitempty"`               // back up a file when it has not changed for this time; default 5s
	MaxWait        Duration `toml:"-"`                             // longest delay for a file that keeps changing; derived from Quiet
	Scan           Duration `toml:"scan,omitempty"`                // interval of full scans; default 1h, or 1d for a bucket; at least 1m
	PingFile       string   `toml:"ping_file,omitempty"`           // file (0600) with the address of a dead man's switch, such as healthchecks.io
	AllowUnmounted bool     `toml:"allow_unmounted,omitempty"`     // also back up if the folder is suddenly empty or not a mount point any more
	AllowOmitted   []string `toml:"allow_not_backed_up,omitempty"` // do not ask about missing data at or below these paths, which are absolute or relative to Path
	AllowCloudOnly bool     `toml:"allow_cloud_only,omitempty"`    // do not ask about files that exist only in the cloud
	AllowDeletions bool     `toml:"allow_deletions,omitempty"`     // bucket: deleting many objects is routine, so it causes no warning and no hold on lifecycle rules

	// AllowLiveDatabases lists paths, relative to Path, at or below which running database servers need no dump.
	AllowLiveDatabases []string `toml:"allow_live_databases,omitempty"`

	Keep Keep `toml:"keep,omitempty"` // the retention policy of this source, which replaces Settings.Keep
}

// OnDisk reports whether f.Path is a real file or directory. For a backup of a bucket or of a command's output, the
// path is only a label.
func (f *Folder) OnDisk() bool { return len(f.Command) == 0 && f.Bucket == "" }

// HasCommands reports whether a backup of f runs any command from the settings.
func (f *Folder) HasCommands() bool { return len(f.Command) > 0 || f.Before != "" || f.After != "" }

// CheckApproved returns an error with advice if f's commands must not run. See [Folder.Unapproved].
func (f *Folder) CheckApproved() error {
	if !f.Unapproved || !f.HasCommands() {
		return nil
	}
	return errhint.Do(fmt.Errorf("%s is not backed up until you approve its commands", f.Name),
		`Read them, and if they are yours, delete the line "unapproved = true"`, action.EditSettings)
}

// FolderName shortens an absolute path in the home folder, for example to "~/Documents". The short form stays the same
// if the home folder moves.
func FolderName(path string) string {
	home, err := os.UserHomeDir()
	if err != nil || home == "/" || isOtherSystemPath(path) {
		return path
	}
	if rel, ok := subpath.Rel(home, path); ok {
		// Names use forward slashes on all systems. The home directory itself becomes "~".
		return strings.TrimSuffix("~/"+rel, "/.")
	}
	return filepath.FromSlash(path)
}

// complete applies the folder's defaults and records validation errors in d. Field names in errors get the given
// prefix, such as "folder[1].". The map tracks the folders seen so far, to detect duplicates.
func (f *Folder) complete(d *document, at string, schedule []string, names map[string]bool) {
	if f.Bucket != "" {
		f.Path = cmp.Or(f.Path, BucketsDir+"/"+f.Bucket)

		// The gateway reports every change, so full scans are only a safeguard.
		if f.ScanOnly {
			f.Scan = cmp.Or(f.Scan, Duration(5*time.Minute))
		}
		f.Scan = cmp.Or(f.Scan, Duration(day))
		if len(f.Command) > 0 {
			d.fail(at+"bucket", "set either bucket or command, not both")
		}
	}

	d.checkRequired(at+"path", f.Path)
	d.expandPath(at+"path", &f.Path)
	f.Name = FolderName(f.Path)
	if names[f.Name] {
		d.fail(at+"path", "%s appears twice", f.Name)
	}
	names[f.Name] = true

	for _, p := range f.Exclude {
		if strings.TrimSpace(p) == "" || strings.ContainsAny(p, "\n\x00") {
			d.fail(at+"exclude", "%q is not a valid pattern", p)
		}
	}
	if f.AllowDeletions && f.Bucket == "" {
		d.fail(at+"allow_deletions", "needs bucket")
	}
	if f.User != "" && !f.HasCommands() {
		d.fail(at+"user", "needs command, before or after")
	}

	// Without a command that renews it, the same stale snapshot would be backed up forever.
	if f.ReadFrom != "" && (f.Before == "" || !f.OnDisk()) {
		d.fail(at+"read_from", "needs a folder on a disk, and a command in before that creates the snapshot")
	}
	d.expandPath(at+"read_from", &f.ReadFrom)

	if f.HasOwnKeep() {
		f.Keep.complete(d, at)
	}
	f.completeTimes(d, at, schedule)
	d.expandPath(at+"ping_file", &f.PingFile)
}

// completeTimes applies the defaults for the folder's timing settings, including the given default schedule. It records
// validation errors in d, under a prefix such as "folder[1].".
func (f *Folder) completeTimes(d *document, at string, schedule []string) {
	if f.Schedule == nil {
		f.Schedule = schedule
	}
	if len(f.Schedule) == 0 && (f.Before != "" || f.After != "") {
		// Backing up on every change would make these commands stop programs too often.
		f.Schedule = []string{"03:00"}
	}

	f.Quiet = cmp.Or(f.Quiet, Duration(5*time.Second))
	f.MaxWait = max(f.Quiet, min(60*f.Quiet, Duration(5*time.Minute)))
	f.Scan = cmp.Or(f.Scan, Duration(time.Hour))
	if f.Scan < Duration(time.Minute) {
		d.fail(at+"scan", "%v is too short: use at least 1m", f.Scan)
	}
	if _, err := calendar.Parse(f.Schedule); err != nil {
		d.fail(at+"schedule", "%w", err)
	}
}
