package daemon

import (
	"time"

	"coffer/internal/notify"
)

// ping records the last status sent to an external monitor.
type ping struct {
	file    string // with the address of the monitor
	level   Level
	savedAt time.Time // of the newest backup that the monitor covers
}

// pingMonitors reports backup success or failure to external monitoring services. To avoid repeats, it remembers each
// monitor's last ping in the given map, keyed by [notify.Monitor.Folder].
//
// Nothing is sent while the outcome is pending. If it stays pending, the silence makes the monitor raise an alarm.
func (d *Daemon) pingMonitors(st *Status, pinged map[string]ping) {
	send := func(m notify.Monitor, covered *Status, saved time.Time) {
		next := ping{file: m.File, level: Verdict(covered).Level(), savedAt: saved}

		// Report success only after all backups have ended, because a slower target may still fail.
		undecided := next.level == Pending || (next.level == Good && covered.backupActive())
		if undecided || next == pinged[m.Folder] {
			return
		}

		pinged[m.Folder] = next
		d.config.ping(d.notifier, d.ctx, m, next.level == Bad)
	}

	var newest time.Time
	for _, f := range st.Folders {
		send(notify.Monitor{Folder: f.Name, File: f.settings.PingFile}, st.forFolder(f), f.Saved)
		if f.Saved.After(newest) {
			newest = f.Saved
		}
	}
	if file := d.Machine().Settings.Notify.PingFile; file != "" {
		send(notify.Monitor{File: file}, st, newest)
	}
}

// backupActive reports whether a backup is running or about to start.
func (st *Status) backupActive() bool {
	for _, t := range st.Targets {
		for _, b := range t.Backups {
			due := !b.Next.IsZero() && !b.Next.After(st.now)
			if b.State == "running" || due {
				return true
			}
		}
	}
	return false
}
