package daemon

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/daemon/internal/upkeep"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/internal/notify"
	"coffer/internal/problem"
	"coffer/machine"
)

// Status describes the service. Unknown times are absent from the JSON.
type Status struct {
	Headline    Headline       `json:"headline"`
	Problems    problem.List   `json:"problems"` // the worst first
	Folders     []FolderStatus `json:"folders"`
	Targets     []TargetStatus `json:"targets"`
	Paused      bool           `json:"paused"`
	PausedUntil time.Time      `json:"paused_until,omitzero"` // absent: until resumed
	HoldReason  string         `json:"hold,omitempty"`        // why backups over the network wait, such as "on battery"

	Host           string    `json:"host"`
	Version        string    `json:"version"`
	PID            int       `json:"pid"`
	Started        time.Time `json:"started"`
	Seq            uint64    `json:"seq"`                // of the newest event
	Endpoint       string    `json:"endpoint,omitempty"` // URL of the S3 gateway
	NotifyChannels []string  `json:"notified"`           // channels for messages about problems, such as "mail"

	// HidesTrusted means that Linux hides the extended attributes named trusted.* from the service.
	HidesTrusted bool `json:"trusted_xattrs_hidden,omitempty"`

	// EndpointHealth is absent if the S3 gateway is off.
	EndpointHealth *EndpointHealth `json:"endpoint_health,omitempty"`

	now time.Time // the moment that the status describes
}

// FolderStatus is the state of a folder.
type FolderStatus struct {
	Name       string      `json:"name"`
	Path       string      `json:"path"`
	Saved      time.Time   `json:"saved,omitzero"` // time of the newest backup at any target
	Files      int64       `json:"files"`          // in that backup
	Bytes      int64       `json:"bytes"`
	Unreadable int         `json:"unreadable"` // files that could not be read
	Missing    bool        `json:"missing"`    // it does not exist on this machine
	Watch      WatchStatus `json:"watch"`

	// Unplugged means that the folder is missing because its disk is not mounted.
	Unplugged bool `json:"unplugged,omitempty"`

	// InCloud is the number of files that are not backed up, because they exist only in the cloud.
	InCloud int64 `json:"in_cloud,omitempty"`

	inUse      int // those of the unreadable files that other programs have locked
	busy       report.BusyDatabase
	settings   config.Folder
	mountPoint string
	afterError string // why the command after the last backup failed
}

// WatchStatus says how well a folder is watched. All folders are also scanned regularly.
type WatchStatus struct {
	Mode        string      `json:"mode"` // "starting", "watching", "limited", "failed" or "off"
	Directories int         `json:"directories"`
	Error       string      `json:"error,omitempty"`
	Hint        advice.Hint `json:"hint,omitempty"`
}

// TargetStatus is the state of a target.
type TargetStatus struct {
	Name         string    `json:"name"`
	Kind         string    `json:"kind"` // "USB disk", "folder", "bucket" and so on
	Address      string    `json:"address"`
	Online       bool      `json:"online"`             // false: the disk is not mounted, or the folder is missing
	MountCommand string    `json:"mount,omitempty"`    // command for mounting the disk, if the service cannot do it
	Locked       bool      `json:"locked,omitempty"`   // the disk is offline, and an encrypted disk is plugged in and locked
	LastSeen     time.Time `json:"last_seen,omitzero"` // when the disk was last plugged in; absent for other targets
	Saved        time.Time `json:"saved,omitzero"`     // every folder has a backup here that is at least as new as this
	Busy         bool      `json:"busy"`               // a backup or a task runs, or is about to start

	// Unresponsive is set if the target is on an unresponsive network share.
	Unresponsive bool `json:"unresponsive,omitempty"`

	// SafeToRemove is set if the disk can be unplugged: coffer is not using it, all writes have been flushed, and no
	// backup or task is due within a minute. Tasks waiting for the maintenance lock are ignored.
	SafeToRemove bool  `json:"safe_to_remove"`
	Free         int64 `json:"free,omitempty"` // bytes on the disk
	Size         int64 `json:"size,omitempty"`
	Used         int64 `json:"used,omitempty"` // bytes that all backups use

	// ObjectBytes is what the S3 gateway stores here, in addition to Used.
	ObjectBytes int64 `json:"object_bytes,omitempty"`

	RotationProgress string `json:"new_key,omitempty"` // progress of the first backups with a new key, as a text

	Backups []BackupStatus `json:"backups"` // one for each folder
	Tasks   []TaskStatus   `json:"tasks"`

	unreachable bool // see contact.go
}

// BackupStatus is the state of a folder at a target.
type BackupStatus struct {
	Folder   string    `json:"folder"`
	State    string    `json:"state"` // "running", "retrying", "waiting" or "idle"
	Saved    time.Time `json:"saved,omitzero"`
	Snapshot string    `json:"snapshot,omitempty"`
	Changed  time.Time `json:"changed,omitzero"` // the oldest change that is not saved
	Waiting  int       `json:"waiting"`          // changed files; -1: unknown
	Next     time.Time `json:"next,omitzero"`
	Reason   Reason    `json:"reason,omitempty"` // why a backup is planned, or why none is

	Failures int              `json:"failures"` // in a row
	Error    string           `json:"error,omitempty"`
	Hint     advice.Hint      `json:"hint,omitempty"`
	Progress *report.Progress `json:"progress,omitempty"`

	startedAt  time.Time // of the running backup
	progressAt time.Time // when it last made progress
	manual     bool      // it was requested manually
	cause      problem.Cause
	used       int64
	overdue    time.Time // until this time, a folder counts as up to date although its changes wait
}

// Status returns the current status of the service.
func (d *Daemon) Status() Status {
	now := time.Now()
	pause := d.pauseLeft()
	st := Status{
		Version:        d.version,
		PID:            os.Getpid(),
		Started:        d.started,
		Host:           d.Machine().Settings.Host,
		Paused:         pause > 0,
		Seq:            d.events.lastSeq(),
		Folders:        []FolderStatus{},
		Targets:        []TargetStatus{},
		NotifyChannels: notify.Channels(d.Machine().Settings),
		HoldReason:     d.holdReason.Load().(string),
		now:            now,
	}

	if st.Paused && pause != untilResumed {
		st.PausedUntil = now.Add(pause)
	}

	current := d.current.Load()
	for _, t := range current.targets {
		// A folder or a backup may have disappeared without an event.
		t.probeFolder()
		t.probeNetwork()
		t.detectLostSnapshots()

		s := t.status()
		for _, j := range t.jobs() {
			s.Backups = append(s.Backups, j.status(now))
		}

		// The secondary entry used during key rotation is shown as a single line under its primary target.
		if i := slices.IndexFunc(st.Targets, func(x TargetStatus) bool { return x.Name == t.config.Primary }); i >= 0 {
			st.Targets[i].RotationProgress = rotationProgress(s.Backups, now)
			continue
		}

		s.summarize()
		st.Targets = append(st.Targets, s)
	}

	for _, f := range current.folders {
		st.Folders = append(st.Folders, f.status(current.jobs))
	}

	st.Problems = d.state.pastGrace(d.problems(&st), d.clock())
	st.Headline = Verdict(&st)
	return st
}

// AddProblem adds p to the list of problems, and updates the headline.
func (st *Status) AddProblem(p problem.Problem) {
	st.Problems = append(st.Problems, p)
	st.Problems.Sort()
	if p.Severity == problem.Error {
		st.Headline = Verdict(st)
	}
}

// DumpTests returns the outcome of loading each database dump in the latest restore tests.
func (st *Status) DumpTests() (all problem.List) {
	for _, t := range st.Targets {
		for _, x := range t.Tasks {
			for _, p := range x.Dumps {
				known := slices.ContainsFunc(all, func(other problem.Problem) bool { return other.Text == p.Text })
				if x.Error == "" && !known {
					all = append(all, p)
				}
			}
		}
	}
	return all
}

// summarize sets t.Saved from the most outdated folder that still exists, and t.Used from the most recent backup.
func (t *TargetStatus) summarize() {
	var newest time.Time
	existing := slices.DeleteFunc(slices.Clone(t.Backups), func(b BackupStatus) bool { return b.Reason == ReasonMissing })
	for i, b := range existing {
		if i == 0 || b.Saved.Before(t.Saved) {
			t.Saved = b.Saved
		}
		if b.Saved.After(newest) {
			newest, t.Used = b.Saved, b.used
		}
	}
}

// rotationProgress describes the progress of the initial backups with a new key, as a lower-case sentence fragment.
func rotationProgress(all []BackupStatus, now time.Time) string {
	text := "waiting"
	for _, b := range all {
		if b.State == "running" {
			h, _ := progressHeadline(b, now)
			return strings.ToLower(h.Text[:1]) + strings.TrimSuffix(h.String()[1:], ".")
		}
		if b.Error != "" {
			text = "failed: " + b.Error
		}
	}
	return text
}

// status returns the folder's status. Jobs that belong to other folders are ignored.
func (f *folder) status(jobs []*job) FolderStatus {
	var records []backupRecord
	for _, j := range jobs {
		if j.folder == f {
			j.mu.Lock()
			records = append(records, j.record)
			j.mu.Unlock()
		}
	}

	s := folderStatus(f.config.Folder, records)
	s.Missing = f.missing()
	s.Unplugged = s.Missing && isUnmounted(s.mountPoint, f.daemon.config.missing)
	f.mu.Lock()
	defer f.mu.Unlock()
	s.Watch, s.afterError = f.watch, f.afterError
	return s
}

// folderStatus describes f by the newest of its backups.
func folderStatus(f config.Folder, records []backupRecord) FolderStatus {
	var newest backupRecord
	for _, r := range records {
		if r.after(newest) {
			newest = r
		}
	}
	return FolderStatus{
		Name:       f.Name,
		Path:       f.Path,
		Saved:      newest.Saved,
		Files:      newest.Files,
		Bytes:      newest.Bytes,
		Unreadable: newest.Unreadable,
		InCloud:    newest.InCloud,
		inUse:      newest.InUse,
		busy:       newest.Busy,
		settings:   f,
		mountPoint: newest.MountPoint,
	}
}

// status describes the recorded backups of the named folder.
func (r backupRecord) status(folder string) BackupStatus {
	return BackupStatus{
		Folder: folder, State: "idle", Saved: r.Saved, Snapshot: r.Snapshot,
		Failures: r.Failures, Error: r.Error, Hint: advice.Hint(r.Hint),
		cause: r.Cause, used: r.Used,
	}
}

// status describes the target and its tasks. The caller adds the backups.
func (t *target) status() TargetStatus {
	s := TargetStatus{
		Name:    t.config.Name,
		Kind:    t.config.Kind,
		Address: config.HideOptions(t.config.Address),
		Backups: []BackupStatus{},
		Tasks:   t.taskStatus(),
	}
	t.daemon.state.read(func(c *stateFile) {
		r := c.target(t.config.Name)
		t.updateDiskRecord(r)
		s.LastSeen = r.LastSeen
		s.Free = r.Free
		s.Size = r.Size
	})

	soon, held := t.expectsWork(), t.usedByOthers()
	t.mu.Lock()
	defer t.mu.Unlock()
	s.Online = t.online
	s.Busy = t.activeUses > 0 || soon
	s.Unresponsive = t.unresponsive
	s.unreachable = t.unreachable.Load()
	s.Locked = t.config.Disk != "" && !t.online && !t.connected && t.daemon.config.anyLocked()
	if t.mountFailed {
		s.MountCommand = mountCommand(t.daemon.config.device(t.config.Disk))
	}
	s.SafeToRemove = t.config.Disk != "" && t.online && !s.Busy && !held && t.flushed
	return s
}

// status describes the backups of the job's folder at its target.
func (j *job) status(now time.Time) BackupStatus {
	wait, reason := j.due(now)
	pluggedIn := j.target.plugInTime()
	j.mu.Lock()
	defer j.mu.Unlock()

	r := j.record
	if reason == ReasonMissing { // this is a problem of the folder, not a failure of the target
		r.failureRecord = failureRecord{}
	}
	s := r.status(j.folder.config.Name)
	s.Changed = j.changes.oldest()
	s.Waiting = j.changes.files()
	s.Reason = reason

	due := j.changes.due()

	// A wait near never means that no backup is planned.
	if wait < never/2 {
		s.Next = now.Add(max(wait, 0))
	}

	switch {
	case j.activeRun != nil:
		s.State = "running"
		s.Progress = j.activeRun.progress
		s.startedAt = j.activeRun.startedAt
		s.progressAt = j.activeRun.progressAt
		s.manual = j.activeRun.manual
		s.Changed = earliest(s.Changed, j.activeRun.changes.oldest())
		due = earliest(due, j.activeRun.changes.due())
		s.Next = time.Time{}
		s.Reason = ""
	case r.Failures > 0:
		s.State = "retrying"
	case !s.Changed.IsZero(), !j.scanAt.After(now):
		s.State = "waiting"
	}

	// A folder still counts as up to date until its changes are overdue by twice maxWait. Changes that were waiting for
	// the disk get no such grace period, because the user would take the ✓ as the signal to unplug it again.
	if !s.Changed.Before(pluggedIn) {
		s.overdue = due.Add(2 * j.changes.maxWait)
	}
	if s.Changed.IsZero() && !j.scanAt.After(now) {
		s.Waiting = -1 // the service has not watched all the time since the last backup
	}
	return s
}

// String returns the line that "systemctl status" shows.
func (st Status) String() string {
	if n := len(st.Problems); n > 1 {
		return fmt.Sprintf("%v (%d problems)", st.Headline, n)
	}
	return st.Headline.String()
}

// OtherProblems returns the problems that the headline does not mention.
func (st Status) OtherProblems() problem.List {
	if st.Headline.State == "problem" {
		return st.Problems[1:]
	}
	return st.Problems
}

// missing reports whether the target's directory does not exist. An unplugged disk does not count as missing.
func (t *TargetStatus) missing() bool { return !t.Online && t.LastSeen.IsZero() }

// Responds reports whether the target is connected and, as far as the service knows, answers.
func (t TargetStatus) Responds() bool { return t.Online && !t.Unresponsive && !t.unreachable }

// hasAnyBackup reports whether the target has a backup of any folder.
func (t *TargetStatus) hasAnyBackup() bool {
	return slices.ContainsFunc(t.Backups, func(b BackupStatus) bool { return !b.Saved.IsZero() })
}

// LastBackupText returns the time of the last backup to the target, such as "2 minutes ago".
func (t TargetStatus) LastBackupText() string {
	switch {
	case !t.hasAnyBackup():
		return "nothing sent yet" // after a recovery, it contains the backups of the old machine
	case t.Saved.IsZero():
		return "not complete yet"
	}
	return human.Ago(t.Saved, time.Now())
}

// mountCommand returns the command that mounts a disk. udisksctl asks for an administrator's password.
func mountCommand(device string) string {
	if _, err := exec.LookPath("udisksctl"); err == nil {
		return "udisksctl mount -b " + device
	}
	return "sudo systemd-mount " + device
}

// hint explains how to bring back a target whose disk is not mounted or whose folder is missing.
func (t *TargetStatus) hint() advice.Hint {
	if t.MountCommand != "" {
		return advice.Do("Mount it", action.Shell(t.MountCommand))
	}
	if t.missing() {
		return machine.MissingFolderHint(t.Name, t.Address)
	}
	if t.Locked {
		return advice.Say("Unlock the encrypted disk, or plug it in: the backup starts automatically.")
	}
	return plugInHint
}

// overdueHint is like hint, for a disk that may never come back.
func (t *TargetStatus) overdueHint() advice.Hint {
	if t.MountCommand != "" || t.missing() {
		return t.hint()
	}
	return t.hint().Then(machine.GoneHint(t.Name))
}

var plugInHint = advice.Say("Plug it in: the backup starts automatically.")

// SpaceText describes the target's free or used space, or returns "" if neither is known.
func (t TargetStatus) SpaceText() string {
	switch {
	case t.Online && t.Size > 0:
		return human.Size(t.Free) + " free"
	case t.Online && t.Used+t.ObjectBytes > 0:
		return human.Size(t.Used+t.ObjectBytes) + " used"
	}
	return ""
}

// AvailabilityText describes why the target is unavailable or whether its disk can be unplugged. It returns "" if neither
// applies.
func (t TargetStatus) AvailabilityText() string {
	switch {
	case t.MountCommand != "":
		return "not mounted"
	case t.missing():
		return "folder is missing"
	case t.Unresponsive, t.unreachable:
		return "offline"
	case !t.Online:
		return disk.OfflineReason(t.Locked)
	case t.SafeToRemove:
		return "safe to remove"
	case !t.LastSeen.IsZero():
		return "keep it plugged in"
	}
	return ""
}

// CheckCycle describes how long the periodic integrity checks take to get through all data on the target. The data
// consists of the backups and the S3 objects. It returns false if the target has no backups or a
// maintenance task is failing.
func (s TargetStatus) CheckCycle(settings config.Maintenance, t config.Target) (string, bool) {
	failing := slices.ContainsFunc(s.Tasks, func(task TaskStatus) bool { return task.Error != "" })
	if s.Used == 0 || failing {
		return "", false
	}
	return upkeep.CycleLength(settings, t, s.Used+s.ObjectBytes), true
}

// OutOfSpace reports whether the last backup did not fit on the target.
func (b *BackupStatus) OutOfSpace() bool { return b.cause == problem.CauseFull }
