package daemon

import "time"

// ping is what the monitor of a folder was told last.
type ping struct {
	file  string // with the address of the monitor
	level Level
	saved time.Time // of the newest backup of the folder
}

// pingMonitors sends the verdict of each folder to its monitor, such as healthchecks.io. pinged has the last ping of
// each folder, and is updated. A folder sends a ping only if its verdict or its newest backup has changed.
//
// A pending verdict is not sent, so the monitor raises its alarm if that verdict lasts.
func (d *Daemon) pingMonitors(st *Status, pinged map[string]ping) {
	for _, f := range st.Folders {
		own := st.forFolder(f)
		next := ping{file: f.settings.PingFile, level: Verdict(own).Level(), saved: f.Saved}

		// Report success only after all backups have ended, because a slower target may still fail.
		undecided := next.level == Pending || (next.level == Good && own.backsUp())
		if undecided || next == pinged[f.Name] {
			continue
		}

		pinged[f.Name] = next
		d.config.ping(d.notifier, d.ctx, f.settings, next.level == Bad)
	}
}

// backsUp reports whether a backup runs or is about to begin.
func (st *Status) backsUp() bool {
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
