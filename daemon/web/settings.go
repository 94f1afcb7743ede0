package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/backup"
	"coffer/backup/ignore"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/setup"
)

const (
	editTimeout = time.Minute     // long enough to try a new bucket
	sizeTime    = 2 * time.Second // how long the page waits for the sizes of folders
	smallDisk   = int64(16 << 30) // a disk with less free space is too small for a home folder
)

// edit changes the settings file with fn, and makes the service reload it. Then it shows a view with a message.
func (w *Web) edit(rw http.ResponseWriter, r *http.Request, view, message string, fn func(context.Context, *machine.Machine) error) error {
	ctx, cancel := context.WithTimeout(r.Context(), editTimeout)
	defer cancel()
	if text, _ := os.ReadFile(w.c.Machine().File); config.HasComments(string(text)) {
		message = "comments"
	}
	if err := fn(ctx, w.c.Machine()); err != nil {
		return err
	}
	if now := w.c.Service.ReloadSettings(); now.Error != "" {
		return errors.New(now.Error)
	}
	return w.done(rw, r, view, message)
}

func (w *Web) settings(rw http.ResponseWriter, r *http.Request) error {
	m := w.c.Machine()
	u, err := config.LoadUser(m.File)
	if err != nil {
		return err
	}
	when := "change"
	if len(u.Schedule) > 0 {
		when = u.Schedule[0]
	}
	rules := config.KeepRules
	if !slices.ContainsFunc(rules, func(k config.KeepRule) bool { return k.Keep == u.Keep }) {
		rules = append([]config.KeepRule{{Keep: u.Keep}}, rules...) // the user wrote this rule into the file
	}
	w.render(rw, http.StatusOK, "settings", page{Title: "Settings", View: "/settings", Done: doneText(r), Body: map[string]any{
		"File": config.FolderName(m.File), "Settings": u, "Status": w.c.Service.Status(), "When": when, "Metered": !*u.Power.Metered, "Rules": rules,
		"Methods": m.Ring.Profile().Ways(),
	}})
	return nil
}

// renderForm shows a form. After a failed attempt, it also says what was wrong, and the form keeps what the user typed.
func (w *Web) renderForm(rw http.ResponseWriter, name, title string, failed error, body any) error {
	status, text := http.StatusOK, ""
	if failed != nil {
		p := w.explain(failed)
		status, text = p.status, strings.TrimSpace(p.text+" "+p.hint)
	}
	w.render(rw, status, name, page{Title: title, View: "/settings", Problem: text, Body: body})
	return nil
}

func (w *Web) changeSettings(rw http.ResponseWriter, r *http.Request) error {
	name, value := r.PostFormValue("name"), r.PostFormValue("value")
	rule := slices.IndexFunc(config.KeepRules, func(k config.KeepRule) bool { return k.Name == value })
	return w.edit(rw, r, "/settings", "saved", func(_ context.Context, m *machine.Machine) error {
		return config.Edit(m.File, func(u *config.User) {
			switch {
			case name == "when" && value == "at":
				u.Schedule = []string{r.PostFormValue("time")}
			case name == "when":
				u.Schedule = nil
			case name == "metered":
				u.Power.Metered = new(value != "yes")
			case name == "keep" && rule >= 0: // otherwise, the user has chosen the rule in the file
				u.Keep = config.KeepRules[rule].Keep
			}
		})
	})
}

// testNotify sends a test message to everybody who is told of problems.
func (w *Web) testNotify(rw http.ResponseWriter, r *http.Request) error {
	var failed error
	for _, d := range w.c.Service.TestNotify(r.Context()) {
		if d.Error != "" {
			failed = errors.Join(failed, errors.New(d.Channel+": "+d.Error))
		}
	}
	if failed != nil {
		return failed
	}
	return w.done(rw, r, "/settings", "told")
}

// subfolder is a folder that can be backed up.
type subfolder struct {
	Name, Path, Size string
	Saved            bool // it is backed up already
}

func (w *Web) chooseFolders(rw http.ResponseWriter, r *http.Request) error {
	dir := r.FormValue("path")
	if dir == "" {
		dir = "~"
	}
	whole, err := config.Expand("/", dir)
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(whole)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), sizeTime)
	defer cancel()
	saved := w.c.Machine().Settings.Folders
	var all []*subfolder
	var sizes sync.WaitGroup
	for _, e := range entries {
		if !e.IsDir() || strings.HasPrefix(e.Name(), ".") {
			continue
		}
		path := filepath.Join(whole, e.Name())
		f := &subfolder{Name: e.Name(), Path: config.FolderName(path)}
		f.Saved = slices.ContainsFunc(saved, func(s config.Folder) bool { _, in := config.Within(s.Path, path); return in })
		all = append(all, f)
		sizes.Go(func() {
			left, err := backup.Look(ctx, backup.BackupOptions{Source: "size", Path: path})
			if f.Size = human.Size(left.Size); err != nil || left.Partial {
				f.Size = "more than " + f.Size
			}
		})
	}
	sizes.Wait()
	w.render(rw, http.StatusOK, "folders", page{Title: "Add a folder", View: "/settings", Body: map[string]any{"Crumbs": crumbs(dir), "Folders": all}})
	return nil
}

func (w *Web) addFolders(rw http.ResponseWriter, r *http.Request) error {
	if err := r.ParseForm(); err != nil || len(r.PostForm["path"]) == 0 {
		return &problem{http.StatusBadRequest, "No folder is chosen.", "Go back, and tick at least one."}
	}
	return w.edit(rw, r, "/", "folder", func(_ context.Context, m *machine.Machine) error {
		var u config.User
		for _, path := range r.PostForm["path"] {
			whole, err := config.Expand("/", path)
			if err != nil {
				return err
			}
			if slices.ContainsFunc(m.Settings.Folders, func(f config.Folder) bool { return f.Path == whole }) {
				continue // the user has clicked twice
			}
			f, err := setup.NewFolder(whole)
			if err != nil {
				return err
			}
			u.Folders = append(u.Folders, f)
		}
		return config.Add(m.File, &u)
	})
}

func (w *Web) removeFolder(rw http.ResponseWriter, r *http.Request) error {
	return w.edit(rw, r, "/settings", "stopped", func(_ context.Context, m *machine.Machine) error {
		return config.Remove(m.File, "folder", r.PostFormValue("folder"))
	})
}

func (w *Web) skipForm(rw http.ResponseWriter, r *http.Request) error {
	u, err := config.LoadUser(w.c.Machine().File)
	if err != nil {
		return err
	}
	for _, f := range u.Folders {
		if f.Name == r.FormValue("folder") {
			return w.showSkip(rw, f.Name, strings.Join(f.Exclude, "\n"), nil)
		}
	}
	return &problem{http.StatusNotFound, "This folder is not backed up.", ""}
}

func (w *Web) showSkip(rw http.ResponseWriter, folder, lines string, failed error) error {
	return w.renderForm(rw, "skip", "Leave files out", failed, map[string]any{"Folder": folder, "Lines": lines, "Rows": strings.Count(lines, "\n") + 5})
}

func (w *Web) skip(rw http.ResponseWriter, r *http.Request) error {
	folder, lines := r.PostFormValue("folder"), r.PostFormValue("patterns")
	var patterns []string
	for line := range strings.Lines(lines) {
		if line = strings.TrimSpace(line); line != "" {
			patterns = append(patterns, line)
		}
	}
	err := w.edit(rw, r, "/settings", "saved", func(_ context.Context, m *machine.Machine) error {
		for _, f := range m.Settings.Folders {
			if f.Name != folder {
				continue
			}
			for _, p := range ignore.Check(f.Path, patterns) {
				use := ""
				if p.Instead != "" {
					use = fmt.Sprintf("Use %q.", p.Instead)
				}
				return &problem{http.StatusBadRequest, fmt.Sprintf("%q would have no effect: %s.", p.Pattern, p.Why), use}
			}
		}
		return config.Edit(m.File, func(u *config.User) {
			if i := slices.IndexFunc(u.Folders, func(f config.Folder) bool { return f.Name == folder }); i >= 0 {
				u.Folders[i].Exclude = patterns
			}
		})
	})
	if err != nil {
		return w.showSkip(rw, folder, lines, err)
	}
	return nil
}

func (w *Web) showTargets(rw http.ResponseWriter, r *http.Request, failed error) error {
	disks, err := setup.Disks(r.Context())
	if err != nil {
		return err
	}
	targets := w.c.Machine().Targets()
	disks = slices.DeleteFunc(disks, func(d disk.Disk) bool {
		return slices.ContainsFunc(targets, func(t *machine.Target) bool { return strings.EqualFold(t.Disk, d.UUID) })
	})
	return w.renderForm(rw, "target", "Add a target", failed, map[string]any{"Disks": disks, "Smallest": smallDisk,
		"Address": r.PostFormValue("address"), "AccessKey": r.PostFormValue("access"), "Folder": r.PostFormValue("folder")})
}

func (w *Web) addTarget(rw http.ResponseWriter, r *http.Request) error {
	err := w.edit(rw, r, "/", "target", func(ctx context.Context, m *machine.Machine) (err error) {
		var t config.Target
		address := typed(r, "address")
		if uuid := typed(r, "disk"); uuid != "" {
			t, err = setup.NewDiskTarget(ctx, uuid)
		} else if place := address + typed(r, "folder"); place != "" {
			t, err = setup.NewTarget(place)
		} else {
			err = &problem{http.StatusBadRequest, "No target is chosen.", "Choose a disk, a bucket or a folder."}
		}
		if err != nil {
			return err
		}
		m.UniqueName(&t)
		if address != "" {
			if err := machine.UseAccessKeys(ctx, m.File, &t, typed(r, "access"), typed(r, "secret")); err != nil {
				return err
			}
		}
		return m.AddTarget(ctx, t)
	})
	if err != nil {
		return w.showTargets(rw, r, err)
	}
	return nil
}

func typed(r *http.Request, name string) string { return strings.TrimSpace(r.PostFormValue(name)) }

func (w *Web) showTarget(rw http.ResponseWriter, r *http.Request, failed error) error {
	t, err := w.c.Machine().Target(r.FormValue("target"))
	if err != nil {
		return &problem{http.StatusNotFound, "There is no such target.", ""}
	}
	return w.renderForm(rw, "edittarget", t.Name, failed, map[string]any{"Target": t, "AccessKey": r.PostFormValue("access")})
}

// editTarget replaces the access key of a bucket, after a test of the new key.
func (w *Web) editTarget(rw http.ResponseWriter, r *http.Request) error {
	err := w.edit(rw, r, "/settings", "saved", func(ctx context.Context, m *machine.Machine) error {
		t, err := m.Target(r.PostFormValue("target"))
		if err != nil {
			return err
		}
		c := t.Target
		if err := machine.UseAccessKeys(ctx, m.File, &c, typed(r, "access"), typed(r, "secret")); err != nil {
			return err
		}
		return config.SetAccessKey(m.File, c)
	})
	if err != nil {
		return w.showTarget(rw, r, err)
	}
	return nil
}

func (w *Web) removeTarget(rw http.ResponseWriter, r *http.Request) error {
	return w.edit(rw, r, "/settings", "removed", func(_ context.Context, m *machine.Machine) error {
		return config.Remove(m.File, "target", r.PostFormValue("target"))
	})
}
