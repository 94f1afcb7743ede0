package daemon

import (
	"path/filepath"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/backup/report"
	"coffer/internal/notify"
	"coffer/internal/statefile"
	"coffer/machine"
)

// backupRecord is the persisted state of one folder on one target.
type backupRecord struct {
	Saved    time.Time `json:"saved,omitzero"` // when the last successful backup began
	Snapshot string    `json:"snapshot,omitempty"`

	// Clock is [Daemon.clock] at the time Saved. It is nil for a backup by a command.
	Clock *time.Duration `json:"clock,omitempty"`

	// Listed means that Snapshot was in the listing after the backup. It is false if the listing cannot be stored.
	Listed bool `json:"listed,omitempty"`

	// MountPoint is where the disk with the folder was mounted. It is empty for a share, a bucket or a command.
	MountPoint string `json:"mount_point,omitempty"`

	Files      int64               `json:"files,omitempty"`
	Bytes      int64               `json:"bytes,omitempty"`
	Unreadable int                 `json:"unreadable,omitempty"` // files
	InUse      int                 `json:"inUse,omitempty"`      // unreadable files that other programs have locked
	InCloud    int64               `json:"inCloud,omitempty"`    // files that exist only in the cloud
	Used       int64               `json:"used,omitempty"`       // bytes that all backups took up at the target
	Busy       report.BusyDatabase `json:"busy,omitzero"`        // the busy database with the oldest version

	failureRecord
}

// after reports whether r describes a later backup than other, even if the wall clock was set back between the two.
func (r *backupRecord) after(other backupRecord) bool {
	if r.Clock != nil && other.Clock != nil {
		return *r.Clock > *other.Clock
	}

	// A date in the future is from before the clock was set back.
	now := time.Now()
	if r.Saved.After(now) != other.Saved.After(now) && !r.Saved.IsZero() && !other.Saved.IsZero() {
		return other.Saved.After(now)
	}
	return r.Saved.After(other.Saved)
}

// stateFile is the format of the state file, which is always rewritten as a whole.
type stateFile struct {
	Written         clockReading              `json:"written"`
	Clock           time.Duration             `json:"clock"`           // [Daemon.clock] at that time
	Pause           time.Duration             `json:"pause,omitempty"` // its end on the clock, or untilResumed
	Targets         map[string]*targetRecord  `json:"targets"`
	Problems        map[string]problemRecord  `json:"problems,omitempty"`
	PendingCommands map[string]pendingCommand `json:"owed,omitempty"` // by folder
	Unsent          []notify.Unsent           `json:"unsent,omitempty"`
}

// targetRecord is the persisted state of a target.
type targetRecord struct {
	Location string                  `json:"location,omitempty"` // disk and address
	Folders  map[string]backupRecord `json:"folders,omitempty"`
	Tasks    map[string]taskRecord   `json:"tasks,omitempty"`

	// LastSeen is when the disk was last plugged in or, if it never was, when the service first looked for it.
	LastSeen time.Time `json:"seen,omitzero"`
	Free     int64     `json:"free,omitempty"` // bytes on the disk at that time
	Size     int64     `json:"size,omitempty"`
}

// state is what the service remembers after a restart: the results of backups and tasks, the problems, and a pause.
type state struct {
	file  statefile.File[stateFile]
	log   *zap.Logger
	stamp func(*stateFile) // updates the contents before each write

	mu       sync.Mutex // held while the file is written
	data     stateFile
	writeErr error // of the last write
}

// openState reads the state file of m. It ignores a damaged file.
func openState(m *machine.Machine) *state {
	s := &state{
		file:  statefile.JSON[stateFile](filepath.Join(m.Settings.StateDir, "service.json")),
		log:   m.Log.Named("daemon"),
		stamp: func(*stateFile) {},
	}
	var err error
	if s.data, err = s.file.Read(); err != nil {
		s.log.Warn("the state of the service was lost", zap.Error(err))
	}

	c := &s.data
	if c.Targets == nil {
		c.Targets = make(map[string]*targetRecord)
	}
	if c.PendingCommands == nil {
		c.PendingCommands = make(map[string]pendingCommand)
	}
	return s
}

// loadState reads the state file and restores the daemon's clock and the end time of any pause.
func (d *Daemon) loadState() {
	d.state = openState(d.Machine())
	d.state.stamp = d.stamp
	old := &d.state.data

	// Choose the epoch so that [Daemon.clock] continues from its recorded value, plus the time since it was recorded.
	now := d.config.clocks()
	d.epoch = old.Clock + now.since(old.Written) - now.Up
	d.pauseEnd.Store(int64(old.Pause))
}

// target returns the record of a target, and creates it if there is none.
func (f *stateFile) target(name string) *targetRecord {
	t := f.Targets[name]
	if t == nil {
		t = new(targetRecord)
		f.Targets[name] = t
	}
	if t.Folders == nil {
		t.Folders = make(map[string]backupRecord)
	}
	if t.Tasks == nil {
		t.Tasks = make(map[string]taskRecord)
	}
	return t
}

// forgetReplaced clears the saved state of target t if its disk or address has changed. This keeps a new target from
// inheriting the results of an old one with the same name.
func (s *state) forgetReplaced(t targetPlan) {
	place := strings.TrimSpace(t.Disk + " " + t.Address)
	s.read(func(c *stateFile) {
		if r := c.target(t.Name); r.Location != place {
			*r = targetRecord{Location: place}
		}
	})
}

// read calls fn with the lock held. fn must not retain any of the maps, and its changes are not persisted until the
// next write.
func (s *state) read(fn func(*stateFile)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn(&s.data)
}

// update applies fn and writes the file.
func (s *state) update(fn func(*stateFile)) {
	s.read(func(c *stateFile) {
		fn(c)
		s.write()
	})
}

func (s *state) save() { s.update(func(*stateFile) {}) }

// lastWriteError returns the error of the last write, or nil.
func (s *state) lastWriteError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writeErr
}

// write writes the file. It only logs errors, because backups must continue when the disk is full. The caller must hold mu.
func (s *state) write() {
	s.stamp(&s.data)
	err := s.file.Write(s.data)
	if err != nil {
		s.log.Warn("the state of the service was not written", zap.Error(err))
	}
	s.writeErr = err
}

// stamp refreshes the volatile values in c before each write of the state file: the clock, the pause, unsent
// messages, and each disk's free space and last-seen time.
func (d *Daemon) stamp(c *stateFile) {
	c.Written = d.config.clocks()
	c.Clock = d.clock()
	c.Pause = time.Duration(d.pauseEnd.Load())
	c.Unsent = d.notifier.Unsent()
	for _, t := range d.current.Load().targets {
		t.updateDiskRecord(c.target(t.config.Name))
	}
}
