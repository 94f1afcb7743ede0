package main

import (
	"cmp"
	"context"
	"time"

	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/history"
)

// noteHowToLoadDumps prints a command for each database server at or below a restored path. The command loads the
// server's last dump up to until, because a restore of files does not fill a database.
func (a *app) noteHowToLoadDumps(
	ctx context.Context, m *machine.Machine, h *history.History, path string, until time.Time,
) {
	for _, f := range m.Settings.Folders {
		s, ok := apps.Of(f)
		_, inside := config.Within(path, s.Dir)
		restoresServer := ok && (inside || path == f.Path)
		if !restoresServer {
			continue
		}

		v, err := h.At(ctx, f.Path, until)
		if err != nil {
			// At that time, the files of the server were backed up.
			continue
		}

		// The command names the backup, because the service may save a dump of the new, empty server meanwhile.
		a.note("! The %s server of %s needs the dump of %s. Start only %s, then:\n"+
			"  %scoffer restore %s --at %s --to - | %[5]s%[8]s",
			s.Name, config.FolderName(s.Dir), shownTime(v.Time), cmp.Or(s.Container, "the server"),
			apps.Sudo(), shellPath(f.Path), v.Backup.ID[:8], s.Load())
	}
}
