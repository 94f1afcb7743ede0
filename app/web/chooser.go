package web

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/safepath"
)

// maxSubfolders limits the list of the folder chooser. The user can type the path of any other folder.
const maxSubfolders = 1000

// chooser is the template data for an [ask.Folder] or [ask.Folders] field.
type chooser struct {
	Multiple        bool
	Crumbs          []localFolder // breadcrumbs; empty while listing the start folders
	Folders         []localFolder
	More            int           // folders that are not listed
	PickedElsewhere []localFolder // picked, but not in Folders
	Problem         string        // why the folder cannot be listed
}

// localFolder is a folder on this machine.
type localFolder struct {
	Path, Name, Icon string
	Picked           bool
}

// choosesFolders reports whether q is shown as a folder chooser.
func choosesFolders(q ask.Question) bool {
	return len(q.Fields) == 1 && (q.Fields[0].Kind == ask.Folder || q.Fields[0].Kind == ask.Folders)
}

// firstDraft returns the initial form state for a question. The state is empty, except that a chooser for several
// folders starts in the home directory. A chooser for one folder does not, because that would preselect the directory.
func firstDraft(q ask.Question) draft {
	if !choosesFolders(q) || q.Fields[0].Kind == ask.Folder {
		return draft{}
	}

	// Without a home directory, the chooser lists the start folders.
	home, _ := os.UserHomeDir()
	return draft{folder: home}
}

// startFolders returns the top-level entries of the folder chooser: the home folder, the disks and, except on
// Windows, the root directory.
func startFolders() []localFolder {
	var all []localFolder
	if home, err := os.UserHomeDir(); err == nil {
		all = append(all, localFolder{Path: filepath.Clean(home), Name: "Home", Icon: "home"})
	}

	// Without the list of disks, the user can still find or type their paths.
	disks, _ := disk.List()
	for _, d := range disks {
		switch {
		case runtime.GOOS == "windows" && d.Label != filepath.VolumeName(d.Path):
			name := d.Label + " (" + filepath.VolumeName(d.Path) + ")"
			all = append(all, localFolder{Path: d.Path, Name: name, Icon: "disk"})
		case runtime.GOOS == "windows" || d.External:
			all = append(all, localFolder{Path: d.Path, Name: d.Label, Icon: "disk"})
		}
	}

	if runtime.GOOS != "windows" {
		all = append(all, localFolder{Path: "/", Name: "All other folders", Icon: "folder"})
	}
	return all
}

// breadcrumbs returns the chain of folders that leads down to dir. The chain begins at the nearest of the given start
// folders that contains dir, or at the file system root if none does.
func breadcrumbs(dir string, starts []localFolder) []localFolder {
	var crumbs []localFolder
	for {
		if i := slices.IndexFunc(starts, func(f localFolder) bool { return f.Path == dir }); i >= 0 {
			return slices.Insert(crumbs, 0, starts[i])
		}

		parent := filepath.Dir(dir)
		if parent == dir {
			return slices.Insert(crumbs, 0, localFolder{Path: dir, Name: dir})
		}
		crumbs = slices.Insert(crumbs, 0, localFolder{Path: dir, Name: filepath.Base(dir)})
		dir = parent
	}
}

// listFolder builds a folder chooser for the directory that the user has opened. If none is open, it shows
// [startFolders]. Selections made in other directories are listed separately, so that they survive navigation.
func listFolder(d draft, multiple bool) *chooser {
	c := &chooser{Multiple: multiple, Folders: startFolders()}
	if d.folder != "" {
		var err error
		c.Crumbs = breadcrumbs(d.folder, c.Folders)
		c.Folders, err = subfolders(d.folder)
		if err != nil {
			c.Problem = "coffer cannot open this folder: " + innermostError(err).Error() + ". " + remedyFor(err).Line()
		}
	}
	c.More = max(0, len(c.Folders)-maxSubfolders)
	c.Folders = c.Folders[:len(c.Folders)-c.More]

	for _, path := range d.picked {
		if i := slices.IndexFunc(c.Folders, func(f localFolder) bool { return f.Path == path }); i >= 0 {
			c.Folders[i].Picked = true
		} else {
			name := displayPath(filepath.ToSlash(config.FolderName(path)))
			c.PickedElsewhere = append(c.PickedElsewhere, localFolder{Path: path, Name: name})
		}
	}
	return c
}

// subfolders returns the visible folders in dir, and the links to folders.
func subfolders(dir string) ([]localFolder, error) {
	entries, err := os.ReadDir(dir)
	var all []localFolder
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		isFolder := e.IsDir()
		if e.Type()&fs.ModeSymlink != 0 {
			info, err := os.Stat(path)
			isFolder = err == nil && info.IsDir()
		}
		if isFolder && !strings.HasPrefix(e.Name(), ".") {
			all = append(all, localFolder{Path: path, Name: e.Name(), Icon: "folder"})
		}
	}

	slices.SortStableFunc(all, func(a, b localFolder) int {
		return cmp.Compare(sortKey(a.Name), sortKey(b.Name))
	})
	return all, err
}

// chooseFolder handles a submitted folder chooser form. It returns the chosen paths, or a nil answer if the user only
// opened or created a folder or the input is invalid. The returned draft holds the input so far, for showing the form
// again.
func chooseFolder(form url.Values, kind ask.Kind, before draft) (ask.Answer, draft, error) {
	d := draft{folder: before.folder, texts: []string{strings.TrimSpace(form.Get("value"))}}
	for _, value := range form["pick"] {
		if path := unescaped(value); filepath.IsAbs(path) && !slices.Contains(d.picked, path) {
			d.picked = append(d.picked, path)
		}
	}

	// The buttons that open or make a folder keep the question open. If only one folder is asked for, the open folder
	// also becomes the typed path.
	enter := func(dir string) {
		d.folder = dir
		if kind == ask.Folder {
			d.texts = []string{dir}
		}
	}
	switch dir := unescaped(form.Get("open")); {
	case form.Has("open") && (dir == "" || filepath.IsAbs(dir)):
		enter(dir)
		return nil, d, nil
	case form.Has("make") || form.Get("name") != "":
		dir, err := makeFolder(d.folder, strings.TrimSpace(form.Get("name")))
		if err == nil {
			enter(dir)
		}
		return nil, d, err
	}

	// The user has submitted the form. The answer is the typed path, after the ticked folders if several are asked for.
	answer := append(ask.Answer{}, d.picked...)
	if kind == ask.Folder {
		answer = nil
	}
	if d.texts[0] == "" && kind == ask.Folders {
		return answer, d, nil
	}
	path, err := absolutePath(d.texts[0])
	if err != nil {
		return nil, d, &ask.FieldError{Err: err}
	}
	if !slices.Contains(answer, path) {
		answer = append(answer, path)
	}
	return answer, d, nil
}

// absolutePath converts a typed path to an absolute one. Relative paths are rejected because the web UI has no working
// directory.
func absolutePath(typed string) (string, error) {
	// Windows Explorer adds quotes when copying a path.
	typed = strings.Trim(typed, `"`)
	switch {
	case typed == "":
		return "", errhint.With(errors.New("no folder is selected"), "Click on one, or type its path.")
	case filepath.IsAbs(typed):
		return filepath.Clean(typed), nil
	case typed == "~" || strings.HasPrefix(filepath.ToSlash(typed), "~/"):
		return config.Expand("/", filepath.ToSlash(typed))
	}
	return "", errhint.With(errors.New("this is not the full path of a folder"), "Choose the folder from the list.")
}

// makeFolder creates a folder in dir, unless it exists, and returns its path.
func makeFolder(dir, name string) (string, error) {
	if dir == "" || name == "." || !filepath.IsLocal(name) || filepath.Base(name) != name {
		return "", errors.New("type a simple name for the new folder, such as Backups")
	}

	path := filepath.Join(dir, name)
	if err := safepath.MkdirAll(path, 0o700); err != nil {
		return "", errhint.Advise(fmt.Errorf("coffer cannot create a folder here: %w", innermostError(err)), remedyFor(err))
	}
	return path, nil
}

// unescaped decodes the value of a button or checkbox, returning "" if it is malformed. Templates escape these values
// because browsers alter line breaks and invalid UTF-8.
func unescaped(value string) string {
	text, _ := url.QueryUnescape(value)
	return text
}
