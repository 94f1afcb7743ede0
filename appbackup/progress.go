package appbackup

import "coffer/backup/report"

// progress combines the reports of the engine, which runs several times in one call, for [Config.Progress]. All numbers
// are bytes. It needs no lock, because the engine reports only while the call waits for it.
type progress struct {
	notify      func(done, total int64) // may be nil
	done, total int64

	// finished is what a restore has completed outside the engine's current run. It stays zero in a backup, where each
	// round counts the files of the earlier ones again.
	finished int64
}

func (p *progress) update(run report.Progress) {
	p.done = max(p.done, p.finished+run.Bytes)
	p.total = max(p.total, p.done)
	if p.notify != nil {
		p.notify(p.done, p.total)
	}
}

// finish counts bytes that the engine's next runs will not report.
func (p *progress) finish(bytes int64) {
	p.finished += bytes
	p.update(report.Progress{})
}
