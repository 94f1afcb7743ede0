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

	"coffer/app/dismiss"
	"coffer/app/op"
	"coffer/app/sources"
	"coffer/backup/change"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/ignore"
	"coffer/machine"
	"coffer/machine/setup"
)

// measureTimeout limits the time spent measuring folder sizes.
const measureTimeout = 2 * time.Second

func removeFolder(r *http.Request, s *op.Session, m *machine.Machine) error {
	f, err := namedFolder(r, m.Settings)
	if err != nil {
		return err
	}
	return sources.Remove(r.Context(), s, m, f.Name)
}

// subfolder is a folder that can be backed up or excluded.
type subfolder struct {
	backupPath
	Size     string
	Included bool // it is backed up already
	Ticked   bool // in a form that is shown again

	// Pattern is the exclusion that its button adds or removes. It is empty if no button would work.
	Pattern string
}

// measureSubfolders lists the visible folders in dir, and spends at most measureTimeout on their sizes.
func measureSubfolders(ctx context.Context, dir backupPath) ([]*subfolder, error) {
	entries, err := os.ReadDir(dir.absolute())
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()

	var all []*subfolder
	var sizes sync.WaitGroup
	for _, e := range entries {
		if !e.IsDir() || strings.HasPrefix(e.Name(), ".") {
			continue
		}
		path := filepath.Join(dir.absolute(), e.Name())
		f := &subfolder{backupPath: dir.WithPath(path)}
		all = append(all, f)
		sizes.Go(func() {
			size, err := setup.EstimateSize(ctx, config.Folder{Path: path})
			f.Size = human.Size(size)
			if err != nil || ctx.Err() != nil {
				f.Size = "more than " + f.Size
			}
		})
	}
	sizes.Wait()
	slices.SortStableFunc(all, func(a, b *subfolder) int { return strings.Compare(sortKey(a.Name()), sortKey(b.Name())) })
	return all, err
}

// chooseFolders shows the subfolders that the user can add to the backups. After a mistake, it shows them again with
// what the user has ticked or typed.
func (w *Web) chooseFolders(r *http.Request) (page, error) {
	dir, err := parseBackupPath(url.Values{"path": {cmp.Or(r.PostFormValue("in"), r.URL.Query().Get("path"), "~")}})
	if err != nil {
		return page{}, err
	}

	all, err := measureSubfolders(r.Context(), dir)
	for _, f := range all {
		f.Included = slices.ContainsFunc(w.config.Machine().Settings.Folders, func(s config.Folder) bool {
			_, in := config.Within(s.Path, f.absolute())
			return in
		})
		f.Ticked = slices.Contains(r.PostForm["path"], f.Path)
	}
	var typed string
	if r.PostForm.Has("typed") {
		typed = r.PostFormValue("path")
	}
	canAdd := slices.ContainsFunc(all, func(f *subfolder) bool { return !f.Included })
	return page{
		Name:  "folders",
		Title: "Add a folder",
		Body:  map[string]any{"Dir": dir, "Crumbs": dir.Breadcrumbs(""), "Folders": all, "CanAdd": canAdd, "Typed": typed},
	}, err
}

// addFolders adds the selected folders to the backups.
func (w *Web) addFolders(r *http.Request, s *op.Session, _ *machine.Machine) error {
	if len(r.Form["path"]) == 0 {
		return &pageError{http.StatusBadRequest, "No folder is selected.", advice.Say("Tick at least one.")}
	}

	for _, path := range r.Form["path"] {
		whole, err := config.Expand("/", path)
		if err != nil {
			return err
		}
		err = sources.Add(r.Context(), s, w.config.Machine(), []string{whole}, sources.AddOptions{})
		if errors.Is(err, sources.ErrAlreadyAdded) {
			continue // the user has clicked twice
		}
		if err := w.reload(withoutGaps(err)); err != nil {
			return err
		}
	}
	return nil
}

// acceptOmission returns the operation that accepts that the path in the "path" form field is not backed up. See
// [dismiss.Omission].
func acceptOmission(cloudOnly bool) operation {
	return dismissAtPath(func(ctx context.Context, s *op.Session, m *machine.Machine, path string) (*dismiss.DismissResult, error) {
		return dismiss.Omission(ctx, s, m, path, cloudOnly)
	})
}

// dismissAtPath returns the operation that calls accept with the path in the "path" form field.
func dismissAtPath(accept func(context.Context, *op.Session, *machine.Machine, string) (*dismiss.DismissResult, error)) operation {
	return func(r *http.Request, s *op.Session, m *machine.Machine) error {
		if r.FormValue("path") == "" {
			return &pageError{http.StatusBadRequest, "No folder is selected.", nil}
		}
		path, err := config.Expand("/", r.FormValue("path"))
		if err != nil {
			return err
		}

		_, err = accept(r.Context(), s, m, path)
		return err
	}
}

// namedFolder returns the configured folder that the form selects.
func namedFolder(r *http.Request, cfg *config.Settings) (config.Folder, error) {
	i := slices.IndexFunc(cfg.Folders, func(f config.Folder) bool { return f.Name == r.FormValue("folder") })
	if i < 0 {
		return config.Folder{}, &pageError{http.StatusNotFound, "This folder is not backed up.", nil}
	}
	return cfg.Folders[i], nil
}

// excludeForm shows a folder's exclude patterns or, after invalid input, what the user typed.
func (w *Web) excludeForm(r *http.Request) (page, error) {
	f, err := namedFolder(r, w.config.Machine().Settings)
	if err != nil {
		return page{}, err
	}
	patterns := f.Exclude
	if r.PostForm.Has("patterns") {
		// Apply what has changed since the user opened the form.
		was, typed := editedPatterns(r)
		removed := func(p string) bool { return slices.Contains(was, p) && !slices.Contains(f.Exclude, p) }
		known := func(p string) bool { return slices.Contains(was, p) || slices.Contains(typed, p) }
		added := slices.DeleteFunc(slices.Clone(f.Exclude), known)
		patterns = append(slices.DeleteFunc(typed, removed), added...)
	}
	body := map[string]any{"Folder": f.Name, "Was": f.Exclude, "Lines": strings.Join(patterns, "\n"), "Rows": len(patterns) + 4}
	body["Alerted"] = slices.ContainsFunc(w.config.Machine().Alerts(), func(a change.Alert) bool { return a.Source == f.Name })
	if f.OnDisk() {
		body["Chooser"], err = listExclusions(r, f)
	}
	return page{Name: "exclude", Title: displayName(f.Name), Body: body}, err
}

// exclusionChooser lists the subfolders of one directory in a source.
type exclusionChooser struct {
	Dir     backupPath
	Crumbs  []backupPath
	Folders []*subfolder
	ReadErr error
}

// listExclusions lists the subfolders of a directory inside source and marks which are excluded from backups. The
// directory comes from the "path" form field and defaults to the root of source.
func listExclusions(r *http.Request, source config.Folder) (*exclusionChooser, error) {
	dir := backupPath{}.WithPath(source.Path)
	if r.FormValue("path") != "" {
		var err error
		if dir, err = parseBackupPath(r.Form); err != nil {
			return nil, err
		}
	}
	if _, inside := config.Within(source.Path, dir.absolute()); !inside {
		return nil, errNoPage
	}

	c := &exclusionChooser{Dir: dir, Crumbs: dir.Breadcrumbs(source.Path)}
	c.Folders, c.ReadErr = measureSubfolders(r.Context(), dir)
	rules := ignore.Folder(source.Path, source.Exclude)
	for _, f := range c.Folders {
		relative, err := filepath.Rel(source.Path, f.absolute())
		if err != nil {
			return nil, err
		}
		relative = filepath.ToSlash(relative)
		f.Included = !rules.Excludes(relative, true)

		// A pattern with a line break or invalid UTF-8 would not survive the form.
		pattern := ignore.Subfolder(source.Path, relative)
		if human.Line(pattern) == pattern && (f.Included || slices.Contains(source.Exclude, pattern)) {
			f.Pattern = pattern
		}
	}
	return c, nil
}

// excludeSubfolder excludes a subfolder from backups or includes it again, and redirects back to the subfolder list. The
// "exclude" form field holds an exclude pattern to add, and the "include" field a pattern to remove.
func (w *Web) excludeSubfolder(rw http.ResponseWriter, r *http.Request) error {
	change := func(r *http.Request, s *op.Session, m *machine.Machine) error {
		f, err := namedFolder(r, m.Settings)
		if err != nil {
			return err
		}

		undo := r.FormValue("exclude") == ""
		pattern := cmp.Or(r.FormValue("exclude"), r.FormValue("include"))
		_, err = sources.ChangeExclusions(r.Context(), s, m, []string{pattern}, f.Name, undo)
		return err
	}

	chooser := link("/folders/exclude", "folder", r.FormValue("folder"), "path", r.FormValue("path"), "done", "saved")
	return w.operate(change, "Saved", chooser)(rw, r)
}

// editedPatterns returns the exclude patterns that a form has shown, and those that the user has made of them.
func editedPatterns(r *http.Request) (was, typed []string) {
	for _, value := range r.PostForm["was"] {
		was = append(was, unescaped(value))
	}
	for line := range strings.Lines(r.FormValue("patterns")) {
		if line = strings.TrimSpace(line); line != "" {
			typed = append(typed, line)
		}
	}
	return was, typed
}

// replaceExclusions replaces a folder's exclude patterns, unless they have changed since the form was made.
func (w *Web) replaceExclusions(r *http.Request, s *op.Session, m *machine.Machine) error {
	f, err := namedFolder(r, m.Settings)
	if err != nil {
		return err
	}

	was, typed := editedPatterns(r)
	err = sources.ReplaceExclusions(r.Context(), s, m, was, typed, f.Name)
	if !errors.Is(err, sources.ErrExclusionsChanged) {
		return err
	}
	if err := w.reload(nil); err != nil {
		return err
	}
	return &pageError{http.StatusConflict, "Nothing was saved, because the exclusions have changed since you opened this page.",
		advice.Say("The list below now has those changes and yours. Check it, and save again.")}
}
