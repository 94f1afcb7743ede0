package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/history"
	"coffer/machine/setup"
)

// withApps returns the settings that back up a folder and everything that its apps store. A dump replaces a folder that
// only contains a database server. done says what the further settings do.
func (a *app) withApps(ctx context.Context, m *machine.Machine, folder config.Folder) (all []config.Folder, done []string) {
	dir, all := absolute(folder.Path), []config.Folder{folder}
	volumes, servers, err := apps.In(ctx, m.Settings, dir)
	if files, _ := filepath.Glob(filepath.Join(dir, "*compose.y*ml")); err != nil && len(files) > 0 {
		a.note("! This Docker project may store files elsewhere, but Docker does not answer: %v", err)
	}
	for _, s := range servers {
		dump, err := s.Dump(), s.Err
		if dump.Schedule = folder.Schedule; len(folder.Schedule)+len(m.Settings.Schedule) == 0 {
			dump.Schedule = []string{"03:00"}
		}
		if _, missing := os.Lstat(dump.Path); missing == nil {
			err = fmt.Errorf("a file has its name, %s", dump.Path)
		}
		var size int64
		var took time.Duration
		if err == nil {
			size, took, err = apps.TryCommand(ctx, dump)
		}
		what := fmt.Sprintf("%s is a %s server. Copies of its files may not work", config.FolderName(s.Dir), s.Name)
		if err != nil {
			a.note("! %s, and coffer cannot save a dump: %v", what, err)
			continue
		}
		done = append(done, fmt.Sprintf("✓ %s, so coffer saves a dump.\n  Tried it: %s in %s. To save one now: coffer backup %s", what, human.Size(size), took.Round(time.Second), shellPath(dump.Path)))
		isServer := func(p string) bool { rel, _ := config.Within(p, s.Dir); return rel == "." }
		all = append(slices.DeleteFunc(all, func(f config.Folder) bool { return isServer(absolute(f.Path)) }), dump)
		volumes = slices.DeleteFunc(volumes, func(v apps.Volume) bool { return isServer(v.Path) })
	}
	for _, v := range volumes {
		f := config.Folder{Path: config.FolderName(v.Path), Schedule: folder.Schedule}
		size, _ := setup.Measure(ctx, f) // the backup reports errors
		done = append(done, fmt.Sprintf("✓ The Docker project %s also stores files in %s (%s). They are backed up, too.", v.Project, f.Path, human.Size(size)))
		all = append(all, f)
	}
	return all, done
}

// noteLoad prints the commands that load dumps into the servers at or below a restored path.
func (a *app) noteLoad(ctx context.Context, m *machine.Machine, h *history.History, path string, until time.Time) {
	for _, f := range m.Settings.Folders {
		s, ok := apps.Of(f)
		if _, in := config.Within(path, s.Dir); !ok || !in && path != f.Path {
			continue
		}
		v, err := h.At(ctx, f.Path, until)
		if err != nil {
			continue // at that time, the files of the server were backed up
		}
		// The command names the backup, because the service may save a dump of the new, empty server meanwhile.
		a.note("! The %s server of %s needs the dump of %s. Start only %s, then:\n  %scoffer restore %s --at %s --to - | %[5]s%[8]s", s.Name, config.FolderName(s.Dir),
			shownTime(v.Time), cmp.Or(s.Container, "the server"), apps.Sudo(), shellPath(f.Path), v.Backup.ID[:8], s.Load())
	}
}
