package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/app"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/machine"
	"coffer/machine/setup"
)

// sizeTime limits the time spent measuring folder sizes.
const sizeTime = 2 * time.Second

// reload makes the service reload its configuration after an edit, and returns an error if the configuration is
// invalid. If the edit itself failed, as reported by err, reload just returns err.
func (w *Web) reload(err error) error {
	if err != nil {
		return err
	}
	if now := w.config.ReloadSettings(); now.Error != "" {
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
		"Status":   w.config.Status(),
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
func changeSettings(r *http.Request, _ *app.App, m *machine.Machine) error {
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

func removeFolder(r *http.Request, a *app.App, m *machine.Machine) error {
	f, err := namedFolder(r, m.Settings)
	if err != nil {
		return err
	}
	return a.RemoveFolder(r.Context(), m, f.Name)
}

// testNotify sends a test message on every notification channel.
func (w *Web) testNotify(r *http.Request) (failed error) {
	for _, d := range w.config.TestNotify(r.Context()) {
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

// addFolders adds the selected folders to the backups.
func (w *Web) addFolders(r *http.Request, a *app.App, _ *machine.Machine) error {
	if len(r.Form["path"]) == 0 {
		return &pageError{http.StatusBadRequest, "No folder is selected.", advice.Say("Go back and tick at least one.")}
	}

	for _, path := range r.Form["path"] {
		whole, err := config.Expand("/", path)
		if err != nil {
			return err
		}
		err = a.AddFolder(r.Context(), w.config.Machine(), []string{whole}, new(app.AddOptions))
		if errors.Is(err, app.ErrAlreadyAdded) {
			continue // the user has clicked twice
		}
		if err := w.reload(failure(err)); err != nil {
			return err
		}
	}
	return nil
}

// leaveOut returns the operation that accepts that the path in the "path" form field is not backed up. See
// [app.App.LeaveOut].
func leaveOut(cloudOnly bool) operation {
	return func(r *http.Request, a *app.App, m *machine.Machine) error {
		if r.FormValue("path") == "" {
			return &pageError{http.StatusBadRequest, "No folder is selected.", nil}
		}
		path, err := config.Expand("/", r.FormValue("path"))
		if err != nil {
			return err
		}

		_, err = a.LeaveOut(r.Context(), m, path, cloudOnly)
		return err
	}
}

// namedFolder returns the configured folder that the form selects.
func namedFolder(r *http.Request, u *config.User) (config.Folder, error) {
	i := slices.IndexFunc(u.Folders, func(f config.Folder) bool { return f.Name == r.FormValue("folder") })
	if i < 0 {
		return config.Folder{}, &pageError{http.StatusNotFound, "This folder is not backed up.", nil}
	}
	return u.Folders[i], nil
}

// skipForm shows a folder's exclude patterns or, after invalid input, what the user typed.
func (w *Web) skipForm(r *http.Request) (page, error) {
	f, err := namedFolder(r, w.config.Machine().Settings)
	if err != nil {
		return page{}, err
	}
	lines := cmp.Or(r.FormValue("patterns"), strings.Join(f.Exclude, "\n"))
	body := map[string]any{"Folder": f.Name, "Lines": lines, "Rows": strings.Count(lines, "\n") + 5}
	if f.OnDisk() {
		body["Chooser"], err = listExclusions(r, f)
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
	change := func(r *http.Request, a *app.App, m *machine.Machine) error {
		f, err := namedFolder(r, m.Settings)
		if err != nil {
			return err
		}

		undo := r.FormValue("exclude") == ""
		pattern := cmp.Or(r.FormValue("exclude"), r.FormValue("include"))
		_, err = a.ChangeSkipped(r.Context(), m, []string{pattern}, f.Name, undo)
		return err
	}

	chooser := link("/folders/skip", "folder", r.FormValue("folder"), "path", r.FormValue("path"), "done", "saved")
	return w.operate(change, "Saved", chooser)(rw, r)
}

// skip replaces a folder's exclude patterns with the lines of the "patterns" form field.
func skip(r *http.Request, a *app.App, m *machine.Machine) error {
	f, err := namedFolder(r, m.Settings)
	if err != nil {
		return err
	}

	var patterns []string
	for line := range strings.Lines(r.FormValue("patterns")) {
		if line = strings.TrimSpace(line); line != "" {
			patterns = append(patterns, line)
		}
	}
	return a.ReplaceSkipped(r.Context(), m, patterns, f.Name)
}
