package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/setup"
)

// sizeTime limits the time spent measuring folder sizes.
const sizeTime = 2 * time.Second

// settingsEdit applies a submitted form to m's configuration file.
type settingsEdit func(r *http.Request, m *machine.Machine) error

// edit returns a handler that calls fn to change the settings file. The handler then reloads the settings and redirects
// to the given URL.
//
// fn must not change backup targets. That requires a security alert, which this handler does not send; see
// [alertingFrontend].
func (w *Web) edit(fn settingsEdit, next string) handler {
	return func(rw http.ResponseWriter, r *http.Request) error {
		ctx, cancel := context.WithTimeout(r.Context(), viewTimeout)
		defer cancel()
		m := w.config.Machine()
		return w.do(func(r *http.Request) error { return w.reload(fn(r, m)) }, next)(rw, r.WithContext(ctx))
	}
}

// reload makes the service reload its configuration after an edit, and returns an error if the configuration is
// invalid. If the edit itself failed, as reported by err, reload just returns err.
func (w *Web) reload(err error) error {
	if err != nil {
		return err
	}
	if now := w.config.Service.ReloadSettings(); now.Error != "" {
		return errors.New(now.Error)
	}
	return nil
}

// settings shows the settings as they are in the file.
func (w *Web) settings(*http.Request) (page, error) {
	m := w.config.Machine()
	u, err := config.LoadUser(m.File)
	if err != nil {
		return page{}, err
	}

	// Hourly backups have their own switch, so every preset is shown with its current position.
	var rules []config.KeepRule
	for _, preset := range config.KeepRules {
		rules = append(rules, config.KeepRule{Name: preset.Name, Keep: preset.Keep.WithHourly(u.Keep.Hourly)})
	}
	if !slices.ContainsFunc(rules, func(k config.KeepRule) bool { return k.Keep == u.Keep }) {
		rules = append([]config.KeepRule{{Keep: u.Keep}}, rules...) // the user wrote this rule into the file
	}

	alerted := make(map[string]bool)
	for _, alert := range m.Alerts() {
		alerted[alert.Source] = true
	}

	return page{Name: "settings", Title: "Settings", Body: map[string]any{
		"File":     config.FolderName(m.File),
		"Settings": u,
		"Status":   w.config.Service.Status(),
		"Metered":  !*u.Power.Metered,
		"Alerted":  alerted,
		"Rules":    rules,
		"Methods":  m.Ring.Profile().UnlockMethods(),
		"KeyFlows": keyFlows(m),
	}}, nil
}

// keyFlows returns the names of the key management dialogues that the settings page offers. The "heirs" dialogue,
// which prints recovery sheets for the user's heirs, is included only if no such sheets exist yet.
func keyFlows(m *machine.Machine) []string {
	names := []string{"key print"}
	if m.Ring.Profile().Heirs().Kit == nil {
		names = append(names, "heirs")
	}
	return append(names, "friends join", "key replace")
}

// changeSettings updates the setting given by the "name" and "value" form fields.
func changeSettings(r *http.Request, m *machine.Machine) error {
	name, value := r.FormValue("name"), r.FormValue("value")
	rule := slices.IndexFunc(config.KeepRules, func(k config.KeepRule) bool { return k.Name == value })
	return config.Edit(m.File, func(u *config.User) {
		switch {
		case name == "when" && value == "at":
			u.Schedule = []string{r.FormValue("time")}
		case name == "when":
			u.Schedule = nil
		case name == "metered":
			// The form asks whether to back up on metered networks, but the setting says whether to wait there.
			u.Power.Metered = new(value != "yes")
		case name == "keep" && rule >= 0: // otherwise, the user has chosen the rule in the file
			u.Keep = config.KeepRules[rule].Keep.WithHourly(u.Keep.Hourly)
		case name == "hourly" && value == "yes":
			u.Keep.Hourly = new(config.PromisedDays)
		case name == "hourly":
			u.Keep.Hourly = new(0)
		}
	})
}

func removeFolder(r *http.Request, m *machine.Machine) error {
	return config.Remove(m.File, "folder", r.FormValue("folder"))
}

// testNotify sends a test message on every notification channel.
func (w *Web) testNotify(r *http.Request) (failed error) {
	for _, d := range w.config.Service.TestNotify(r.Context()) {
		if d.Error != "" {
			failed = errors.Join(failed, errors.New(d.Channel+": "+d.Error))
		}
	}
	return failed
}

// subfolder is a folder that can be backed up or left out.
type subfolder struct {
	backupPath
	Size  string
	Saved bool // it is backed up already

	// Pattern is the exclusion that its button adds or removes. It is empty if no button would work.
	Pattern string
}

// measureSubfolders lists the visible folders in dir, and spends at most sizeTime on their sizes.
func measureSubfolders(ctx context.Context, dir backupPath) ([]*subfolder, error) {
	entries, err := os.ReadDir(dir.absolute())
	ctx, cancel := context.WithTimeout(ctx, sizeTime)
	defer cancel()

	var all []*subfolder
	var sizes sync.WaitGroup
	for _, e := range entries {
		if !e.IsDir() || strings.HasPrefix(e.Name(), ".") {
			continue
		}
		path := filepath.Join(dir.absolute(), e.Name())
		f := &subfolder{backupPath: dir.To(path)}
		all = append(all, f)
		sizes.Go(func() {
			size, err := setup.Measure(ctx, config.Folder{Path: path})
			f.Size = human.Size(size)
			if err != nil || ctx.Err() != nil {
				f.Size = "more than " + f.Size
			}
		})
	}
	sizes.Wait()
	return all, err
}

// chooseFolders shows the subfolders that the user can add to the backups.
func (w *Web) chooseFolders(r *http.Request) (page, error) {
	dir, err := parseBackupPath(url.Values{"path": {cmp.Or(r.FormValue("path"), "~")}})
	if err != nil {
		return page{}, err
	}

	all, err := measureSubfolders(r.Context(), dir)
	for _, f := range all {
		f.Saved = slices.ContainsFunc(w.config.Machine().Settings.Folders, func(s config.Folder) bool {
			_, in := config.Within(s.Path, f.absolute())
			return in
		})
	}
	return page{
		Name:  "folders",
		Title: "Add a folder",
		Body:  map[string]any{"Crumbs": dir.Way(""), "Folders": all},
	}, err
}

// addFolders adds the selected folders to the backups. If they contain known applications, it also adds what those
// need, such as database dumps; see [setup.WithApps]. It then shows any notes about the applications, or redirects to
// the overview.
func (w *Web) addFolders(rw http.ResponseWriter, r *http.Request) error {
	if len(r.Form["path"]) == 0 {
		return &pageError{http.StatusBadRequest, "No folder is selected.", advice.Say("Go back and tick at least one.")}
	}

	var notes problem.List
	for _, path := range r.Form["path"] {
		whole, err := config.Expand("/", path)
		if err != nil {
			return err
		}
		f, err := setup.NewFolder(whole)
		if err != nil {
			return err
		}

		m := w.config.Machine()
		if err := m.Settings.Apart(whole); err != nil {
			return err
		}
		all, more := setup.WithApps(r.Context(), m.Settings, f)
		notes = append(notes, more...)
		if len(all) == 0 {
			continue // the user has clicked twice
		}
		if err := w.reload(config.Add(m.File, &config.User{Folders: all})); err != nil {
			return err
		}
	}

	if len(notes) > 0 {
		w.render(rw, r, http.StatusOK, page{Name: "added", Title: "Folder added", Body: notes})
	} else {
		w.redirect(rw, r, "/?done=folder")
	}
	return nil
}

// acceptOmissions returns a settingsEdit that records the user's consent to leave a path out of the backups. The path
// comes from the "path" form field. See [machine.Machine.AcceptOmissions].
func acceptOmissions(cloudOnly bool) settingsEdit {
	return func(r *http.Request, m *machine.Machine) error {
		if r.FormValue("path") == "" {
			return &pageError{http.StatusBadRequest, "No folder is selected.", nil}
		}
		path, err := config.Expand("/", r.FormValue("path"))
		if err != nil {
			return err
		}

		_, err = m.AcceptOmissions(path, cloudOnly)
		return err
	}
}

// namedFolder returns the index in u.Folders of the folder selected in the form.
func namedFolder(r *http.Request, u *config.User) (int, error) {
	i := slices.IndexFunc(u.Folders, func(f config.Folder) bool { return f.Name == r.FormValue("folder") })
	if i < 0 {
		return i, &pageError{http.StatusNotFound, "This folder is not backed up.", nil}
	}
	return i, nil
}

// skipForm shows a folder's exclude patterns or, after invalid input, what the user typed.
func (w *Web) skipForm(r *http.Request) (page, error) {
	u := w.config.Machine().Settings
	i, err := namedFolder(r, u)
	if err != nil {
		return page{}, err
	}
	lines := cmp.Or(r.FormValue("patterns"), strings.Join(u.Folders[i].Exclude, "\n"))
	body := map[string]any{"Folder": u.Folders[i].Name, "Lines": lines, "Rows": strings.Count(lines, "\n") + 5}
	if u.Folders[i].OnDisk() {
		body["Chooser"], err = listExclusions(r, u.Folders[i])
	}
	return page{Name: "skip", Title: "Leave files out", Body: body}, err
}

// exclusionChooser lists the subfolders of one directory in a source.
type exclusionChooser struct {
	Dir     backupPath
	Crumbs  []backupPath
	Folders []*subfolder
	Unread  error
}

// listExclusions lists the subfolders of a directory inside source and marks which are excluded from backups. The
// directory comes from the "path" form field and defaults to the root of source.
func listExclusions(r *http.Request, source config.Folder) (*exclusionChooser, error) {
	dir := backupPath{}.To(source.Path)
	if r.FormValue("path") != "" {
		var err error
		if dir, err = parseBackupPath(r.Form); err != nil {
			return nil, err
		}
	}
	if _, inside := config.Within(source.Path, dir.absolute()); !inside {
		return nil, errNoPage
	}

	c := &exclusionChooser{Dir: dir, Crumbs: dir.Way(source.Path)}
	c.Folders, c.Unread = measureSubfolders(r.Context(), dir)
	rules := ignore.Folder(source.Path, source.Exclude)
	for _, f := range c.Folders {
		relative, err := filepath.Rel(source.Path, f.absolute())
		if err != nil {
			return nil, err
		}
		relative = filepath.ToSlash(relative)
		f.Saved = !rules.Excludes(relative, true)

		// A pattern with a line break or invalid UTF-8 would not survive the form.
		pattern := ignore.Subfolder(source.Path, relative)
		if human.Line(pattern) == pattern && (f.Saved || slices.Contains(source.Exclude, pattern)) {
			f.Pattern = pattern
		}
	}
	return c, nil
}

// skipSubfolder excludes a subfolder from backups or includes it again, and redirects back to the subfolder list. The
// "exclude" form field holds an exclude pattern to add, and the "include" field a pattern to remove.
func (w *Web) skipSubfolder(rw http.ResponseWriter, r *http.Request) error {
	change := func(r *http.Request, m *machine.Machine) error {
		if _, err := namedFolder(r, m.Settings); err != nil {
			return err
		}

		pattern := cmp.Or(r.FormValue("exclude"), r.FormValue("include"))
		return config.Edit(m.File, func(u *config.User) {
			if i, err := namedFolder(r, u); err == nil {
				others := slices.DeleteFunc(u.Folders[i].Exclude, func(p string) bool { return p == pattern })
				u.Folders[i].Exclude = append(others, r.Form["exclude"]...)
			}
		})
	}

	chooser := link("/folders/skip", "folder", r.FormValue("folder"), "path", r.FormValue("path"), "done", "saved")
	return w.edit(change, chooser)(rw, r)
}

// skip replaces a folder's exclude patterns, rejecting any pattern that would have no effect.
func skip(r *http.Request, m *machine.Machine) error {
	i, err := namedFolder(r, m.Settings)
	if err != nil {
		return err
	}

	var patterns []string
	for line := range strings.Lines(r.FormValue("patterns")) {
		if line = strings.TrimSpace(line); line != "" {
			patterns = append(patterns, line)
		}
	}

	if useless := ignore.Check(m.Settings.Folders[i].Path, patterns); len(useless) > 0 {
		p := useless[0]
		why := &pageError{http.StatusBadRequest, fmt.Sprintf("%q would have no effect: %s.", p.Pattern, p.Why), nil}
		if p.Instead != "" {
			why.Hint = advice.Sayf("Use %q.", p.Instead)
		}
		return why
	}

	return config.Edit(m.File, func(u *config.User) {
		if i, err := namedFolder(r, u); err == nil {
			u.Folders[i].Exclude = patterns
		}
	})
}
