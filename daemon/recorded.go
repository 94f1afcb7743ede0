package daemon

import (
	"errors"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon/internal/upkeep"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/problem"
	"coffer/machine"
)

// While the service is not running, commands read and update its state file through the functions in this file. If a
// service starts meanwhile, it overwrites their changes with the results of its own backups.

// RecordedStatus returns the status of a machine whose service is not running, from the results that the service and
// the commands have recorded. The given problems are added to those that it finds. It does not contact any target.
func RecordedStatus(m *machine.Machine, others problem.List) Status {
	s := openState(m)
	p := planFor(m)
	st := Status{Host: m.Settings.Host, Folders: []FolderStatus{}, Targets: []TargetStatus{}, now: time.Now()}

	targets := slices.DeleteFunc(p.targets, func(c targetPlan) bool { return c.Primary != "" })
	for _, c := range targets {
		s.forgetReplaced(c)
		st.Targets = append(st.Targets, recordedTarget(c, s.data.target(c.Name), p))
	}
	for _, f := range p.folders {
		var records []backupRecord
		for _, c := range targets {
			records = append(records, s.data.target(c.Name).Folders[f.Name])
		}
		status := folderStatus(f.Folder, records)
		status.Watch.Mode = "off"
		status.Missing = f.OnDisk() && missing(f.Path)
		status.Unplugged = status.Missing && isUnmounted(status.mountPoint, missing)
		st.Folders = append(st.Folders, status)
	}

	// The service's clock stands still, so it cannot tell how long a problem has lasted. Nothing retries a failure.
	found := allProblems(&st, others)
	for i, p := range found {
		offline := func(t TargetStatus) bool { return t.Name == p.Target && !t.Online && st.now.Sub(t.LastSeen) >= p.After }
		if p.Kind == problem.Failing || (p.Kind == problem.Overdue && slices.ContainsFunc(st.Targets, offline)) {
			found[i].Transient = false
		}
	}
	st.Problems = s.pastGrace(found, s.data.Clock)
	st.Headline = Verdict(&st)
	return st
}

// recordedTarget describes the target c from its record r.
func recordedTarget(c targetPlan, r *targetRecord, p plan) TargetStatus {
	s := TargetStatus{
		Name:    c.Name,
		Kind:    c.Kind,
		Address: config.HideOptions(c.Address),
		Online:  true,
		Backups: []BackupStatus{},
		Tasks:   []TaskStatus{},
	}
	if _, err := disk.Find(c.Disk); c.Disk != "" && err != nil && !r.LastSeen.IsZero() {
		s.Online = false
		s.LastSeen = r.LastSeen
	}

	for _, f := range p.folders {
		s.Backups = append(s.Backups, r.Folders[f.Name].status(f.Name))
	}
	for _, task := range upkeep.For(c.Name, p.tasks) {
		s.Tasks = append(s.Tasks, r.Tasks[task.Name].status(task.Name))
	}
	s.summarize()
	return s
}

// Attempt is the outcome of a backup that a command has made without the service.
type Attempt struct {
	Target    *machine.Target
	Folder    config.Folder
	StartedAt time.Time
	Snapshot  *snapshot.Snapshot
	Report    report.Report
	Err       error
}

// RecordBackup adds a to the state file, so that the status and a later service know of it. An unplugged disk does not
// count as a failure.
func RecordBackup(a Attempt) error {
	if a.Target.Disk != "" && errors.Is(a.Err, disk.ErrNotMounted) {
		return nil
	}

	s := openState(a.Target.Machine)
	s.forgetReplaced(planOf(a.Target))
	s.update(func(c *stateFile) {
		records := c.target(a.Target.Name).Folders
		r := records[a.Folder.Name]
		if a.Err == nil {
			listed := slices.Contains(a.Target.Repositories().ListedIDs(), a.Snapshot.ID)
			r = savedRecord(a.StartedAt, a.Snapshot, a.Report, listed)
			r.MountPoint = mountPointOf(a.Folder)
		} else {
			r.add(a.Err)
		}
		records[a.Folder.Name] = r
	})
	return s.lastWriteError()
}

// RecordIntact is [Daemon.MarkIntact] for a machine whose service is not running.
func RecordIntact(t *machine.Target) error {
	s := openState(t.Machine)
	if s.data.target(t.Name).clearDamage(s.data.Clock) {
		s.save()
	}
	return s.lastWriteError()
}
