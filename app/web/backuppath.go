package web

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/calendar"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine/catalog"
)

// backupPath identifies a file or folder in the backups. Requests encode it in the fields "machine", "path" and "at".
type backupPath struct {
	Machine string    // "": this machine
	Path    string    // such as "~/Documents", with slashes on all systems; "": all folders
	At      time.Time // zero: the newest backup that contains Path
}

// onDrive matches a Windows path such as D:\Photos.
var onDrive = regexp.MustCompile(`^[A-Za-z]:([/\\]|$)`)

// parseBackupPath reads and checks the fields "machine", "path" and "at" of a form. "at" is a day, a time in the format
// of RFC 3339, the seconds since 1970, or empty.
func parseBackupPath(form url.Values) (p backupPath, err error) {
	p.Machine = form.Get("machine")
	p.Path = form.Get("path")
	if onDrive.MatchString(p.Path) {
		p.Path = path.Clean(strings.ReplaceAll(p.Path, `\`, "/"))
		if len(p.Path) == len("D:") {
			p.Path += "/"
		}
	} else if p.Path != "" {
		p.Path = path.Clean(p.Path)
		if p.Path[0] != '/' && p.Path[0] != '~' {
			return p, &pageError{http.StatusBadRequest, "A path must start with ~ or /.", nil}
		}
	}

	at := form.Get("at")
	if day, err := time.Parse(time.DateOnly, at); err == nil {
		p.At = calendar.At(day, 24*time.Hour, calendar.Zone()).Add(-time.Second) // the end of that day

		// A day has been typed, whereas the other forms come from links to existing backups.
		if err := human.CheckDayBegun(p.At, time.Now().In(calendar.Zone())); err != nil {
			return p, &pageError{http.StatusBadRequest, human.Sentence(err.Error()), nil}
		}
	} else if seconds, err := strconv.ParseInt(at, 10, 40); err == nil {
		p.At = time.Unix(seconds, 0)
	} else if p.At, err = time.Parse(time.RFC3339Nano, at); err != nil && at != "" {
		return p, &pageError{http.StatusBadRequest, "This is not a valid date.", nil}
	}

	// Validate the expansion here so that backupPath.absolute cannot fail.
	_, err = config.Expand("/", p.Path)
	return p.WithPath(p.Path), err
}

// absolute returns the absolute path on this machine, with "~" expanded.
func (p backupPath) absolute() string {
	whole, _ := config.Expand("/", p.Path) // parseBackupPath has checked it
	return whole
}

// Link returns the URL of the given view for p. more holds additional query parameters as name/value pairs.
func (p backupPath) Link(view string, more ...any) string {
	return link(view, append([]any{"machine", p.Machine, "path", p.Path, "at", p.At}, more...)...)
}

// WithPath returns a copy of p with a different path. Absolute paths are shortened to the form "~/Documents".
func (p backupPath) WithPath(path string) backupPath {
	if filepath.IsAbs(path) {
		path = filepath.ToSlash(config.FolderName(path))
	}
	return backupPath{p.Machine, path, p.At}
}

// LinkInParent returns the URL of the folder above p, at the place where it lists p.
func (p backupPath) LinkInParent() string {
	return p.Parent().Link("/files", "show", path.Base(p.Path)) + "#/" + url.PathEscape(p.Name())
}

// WithTime returns a copy of p that refers to the backups as of the given time.
func (p backupPath) WithTime(at time.Time) backupPath { return backupPath{p.Machine, p.Path, at} }

// Parent returns the folder that contains p.
func (p backupPath) Parent() backupPath {
	if p.Path == "~" {
		return p.WithPath("")
	}
	return p.WithPath(path.Dir(p.Path))
}

// Name returns the last element of the path, for display.
func (p backupPath) Name() string { return displayName(p.Path) }

// Breadcrumbs returns the breadcrumb trail for p, outermost folder first. The trail starts at top, an absolute path on this
// machine, and ends with p.
func (p backupPath) Breadcrumbs(top string) (all []backupPath) {
	for ; p.Path != "." && p.Path != "/" && len(p.absolute()) >= len(top); p.Path = path.Dir(p.Path) {
		all = append([]backupPath{p}, all...)
	}
	return all
}

// openCatalog parses the backup path in form, and opens the catalog of the machine that the path belongs to.
func (w *Web) openCatalog(ctx context.Context, form url.Values) (backupPath, *catalog.Catalog, error) {
	p, err := parseBackupPath(form)
	if err != nil {
		return p, nil, err
	}
	cat, err := w.config.Catalog(ctx, p.Machine)
	return p, cat, err
}

// version is a backupPath resolved to a specific snapshot.
type version struct {
	backupPath
	catalog.Version
	catalog *catalog.Catalog // with the backups of all targets
	deleted bool             // the user has picked it as a deleted item
}

// open returns the content of a file, and the media type that its first bytes suggest.
func (v version) open(ctx context.Context) (f *io.SectionReader, kind string, err error) {
	if v.Entry.Type != "file" {
		return nil, "", snapshot.ErrNoPath
	}
	f, err = v.Repo().ReadFile(ctx, v.Snapshot, v.SnapshotPath)
	if err != nil {
		return nil, "", err
	}

	// DetectContentType looks at no more than 512 bytes.
	head, err := io.ReadAll(io.NewSectionReader(f, 0, 512))
	return f, http.DetectContentType(head), err
}

func trimmedField(r *http.Request, name string) string { return strings.TrimSpace(r.FormValue(name)) }
