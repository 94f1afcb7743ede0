package web

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/daemon"
	"coffer/internal/calendar"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine/history"
)

const (
	readTimeout = time.Minute
	maxFound    = 200
	maxPreview  = 16 << 10 // bytes of a text
	maxImage    = 20 << 20 // bytes of a picture
)

// chosen is the file or folder that a request names.
type chosen struct {
	Machine string // "": this machine
	Path    string // such as "~/Documents"; "": all folders
	At      time.Time

	whole string // Path with the home folder instead of "~"
}

// onDrive matches a path of Windows, such as D:\Photos.
var onDrive = regexp.MustCompile(`^[A-Za-z]:([/\\]|$)`)

func choose(r *http.Request) (c chosen, err error) {
	c.Machine, c.Path = r.FormValue("machine"), r.FormValue("path")
	drive := onDrive.MatchString(c.Path)
	if drive { // the page uses slashes on all systems
		c.Path = path.Clean(strings.ReplaceAll(c.Path, `\`, "/"))
		if len(c.Path) == len("D:") {
			c.Path += "/"
		}
	}
	if at := r.FormValue("at"); at != "" {
		if c.At, err = time.Parse(time.RFC3339Nano, at); err != nil {
			if c.At, err = time.Parse(time.DateOnly, at); err != nil {
				return c, &problem{http.StatusBadRequest, "This is not a date.", ""}
			}
			c.At = calendar.At(c.At, 24*time.Hour, calendar.Zone()).Add(-time.Second) // the end of that day
		}
	}
	if c.Path != "" && c.Path[0] != '/' && c.Path[0] != '~' && !drive {
		return c, &problem{http.StatusBadRequest, "A path begins with ~ or /.", ""}
	}
	c.whole, err = config.Expand("/", c.Path)
	return c, err
}

// version returns the file or folder that a request names, as it was at the requested time.
func (w *Web) version(r *http.Request) (c chosen, v history.Version, err error) {
	if c, err = choose(r); err != nil {
		return c, v, err
	}
	h, err := w.c.History(r.Context(), c.Machine)
	if err != nil {
		return c, v, err
	}
	v, err = h.At(r.Context(), c.whole, c.At)
	return c, v, err
}

// away returns an error if the only target with the content does not answer.
func (w *Web) away(h *history.History) error {
	if !h.Away {
		return nil
	}
	return &problem{http.StatusServiceUnavailable, fmt.Sprintf("This version is on %q.", h.Target.Name), w.awayHint(h.Target.Name)}
}

// awayHint says what to do to get the content from a target that does not answer.
func (w *Web) awayHint(target string) string {
	for _, t := range w.c.Service.Status().Targets {
		switch {
		case t.Name != target:
		case t.Here:
			return "It does not answer. The page continues by itself."
		case t.Seen.IsZero():
			return "Its folder is missing: " + t.Address + ". The page continues when the folder is back."
		}
	}
	return "Plug it in; the page continues by itself."
}

// open opens the content of a file.
func (w *Web) open(ctx context.Context, v history.Version) (*io.SectionReader, error) {
	if v.Entry.Type != "file" {
		return nil, backup.ErrNoPath
	}
	if err := w.away(v.In); err != nil {
		return nil, err
	}
	return v.Repo().ReadFile(ctx, v.Backup, v.Inside)
}

type restoreBody struct {
	chosen
	Word     string
	Day      string   // of At, for the date field
	Machines []string // this machine is the first
	Found    []history.Found
	Folder   folder
	Hint     string // what to do to get the contents of the folder
	Crumbs   []crumb
	Headline daemon.Headline
	Empty    bool // there are no backups yet
}

// folder is a folder in a backup.
type folder struct {
	Time           time.Time // of the backup
	Earlier, Later time.Time // times of the previous and the next backup; zero: none
	Away           string    // the only target that has the contents, if it does not answer
	Entries        []backup.Entry
}

type crumb struct{ Name, Path string }

// restore shows the search, and a folder to browse.
func (w *Web) restore(rw http.ResponseWriter, r *http.Request) error {
	c, err := choose(r)
	if err != nil {
		return err
	}
	b := restoreBody{chosen: c, Word: strings.TrimSpace(r.FormValue("find")), Crumbs: crumbs(c.Path), Headline: w.c.Service.Status().Headline}
	if !c.At.IsZero() {
		b.Day = c.At.In(calendar.Zone()).Format(time.DateOnly)
	}
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()
	h, err := w.c.History(ctx, c.Machine)
	switch b.Empty = errors.Is(err, history.ErrNoBackups); {
	case b.Empty:
	case err != nil:
		return err
	default:
		own := w.c.Machine().Settings.Host
		b.Machines = append([]string{own}, slices.DeleteFunc(slices.Clone(h.Hosts), func(name string) bool { return name == own })...)
		if err := w.fill(ctx, &b, h); err != nil {
			return err
		}
	}
	if b.Folder.Away != "" {
		b.Hint = w.awayHint(b.Folder.Away)
	}
	w.render(rw, http.StatusOK, "restore", page{Title: "Restore", View: "/restore", Done: doneText(r), Live: b.Empty || b.Hint != "", Body: b})
	return nil
}

// fill reads what b shows: the files that were found, all folders, or one folder.
func (w *Web) fill(ctx context.Context, b *restoreBody, h *history.History) (err error) {
	switch {
	case b.Word != "":
		b.Found, err = h.Search(ctx, b.Word, b.At)
		b.Found = b.Found[:min(len(b.Found), maxFound)]
		for i := range b.Found {
			b.Found[i].Path = config.FolderName(b.Found[i].Path)
		}
	case b.Path == "":
		b.Folder = top(h, b.At)
	default:
		var v history.Version
		if v, err = h.At(ctx, b.whole, b.At); err == nil {
			top := config.FolderName(v.In.Top(v.Backup)) // the folders above have no backups
			b.Crumbs = slices.DeleteFunc(b.Crumbs, func(c crumb) bool { return len(c.Path) < len(top) })
			b.Folder, err = w.list(ctx, v)
		}
	}
	return err
}

// top lists the folders that have backups.
func top(h *history.History, at time.Time) (f folder) {
	seen := make(map[string]bool)
	for _, s := range slices.Backward(h.Backups) {
		if seen[s.Source] || !at.IsZero() && s.Time.After(at) {
			continue
		}
		seen[s.Source] = true
		if f.Time.IsZero() {
			f.Time = s.Time
		}
		e := backup.Entry{Name: config.FolderName(filepath.Join(h.Top(s), s.File())), Type: "dir", ModTime: s.Time}
		if s.File() != "" {
			e.Type, e.Size = "file", s.Stats.Bytes
		}
		f.Entries = append(f.Entries, e)
	}
	return f
}

// list returns what a folder contained, folders first.
func (w *Web) list(ctx context.Context, v history.Version) (f folder, err error) {
	if f.Time = v.Backup.Time; v.In.Away {
		f.Away = v.In.Target.Name
	}
	for _, s := range v.In.Backups {
		switch {
		case s.Source != v.Backup.Source:
		case s.Time.Before(f.Time):
			f.Earlier = s.Time
		case s.Time.After(f.Time) && f.Later.IsZero():
			f.Later = s.Time
		}
	}
	all, err := v.Repo().List(ctx, v.Backup, v.Inside)
	if err != nil && v.In.Away { // this machine has never seen the folder
		err = w.away(v.In)
	}
	for _, dirs := range []bool{true, false} {
		for _, e := range all {
			if e.Dir() == dirs {
				f.Entries = append(f.Entries, e.Entry)
			}
		}
	}
	return f, err
}

// crumbs returns the folders on the way to p.
func crumbs(p string) (all []crumb) {
	for ; p != "" && p != "." && p != "/"; p = path.Dir(p) {
		all = append([]crumb{{path.Base(p), p}}, all...)
		if p == "~" {
			break
		}
	}
	return all
}

type fileBody struct {
	chosen
	Times    []string // of Versions
	Name     string
	Folder   string
	Versions []history.Version
	Size     int64
	Text     string
	Cut      bool // there is more text
	Image    bool
	Away     string // the only target that has this version, if it does not answer
	Hint     string
}

// file shows the versions of a file and a preview of one.
func (w *Web) file(rw http.ResponseWriter, r *http.Request) error {
	c, err := choose(r)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()
	h, err := w.c.History(ctx, c.Machine)
	if err != nil {
		return err
	}
	b := fileBody{chosen: c, Name: path.Base(c.Path), Folder: path.Dir(c.Path)}
	if b.Versions, err = h.Versions(ctx, c.whole); err != nil {
		return err
	}
	times := make([]time.Time, len(b.Versions))
	for i, one := range b.Versions {
		times[i] = one.Time
	}
	b.Times = human.Moments(times, time.Now())
	v := b.Versions[0]
	for _, one := range b.Versions {
		if !c.At.IsZero() && !one.Time.After(c.At) {
			v = one
			break
		}
	}
	if b.At, b.Size = v.Time, v.Entry.Size; v.In.Away {
		b.Away, b.Hint = v.In.Target.Name, w.awayHint(v.In.Target.Name)
	} else if err := w.preview(ctx, &b, v); err != nil {
		return err
	}
	w.render(rw, http.StatusOK, "file", page{Title: b.Name, View: "/restore", Done: doneText(r), Live: b.Away != "", Body: b})
	return nil
}

func (w *Web) preview(ctx context.Context, b *fileBody, v history.Version) error {
	f, err := w.open(ctx, v)
	if err != nil {
		return err
	}
	head, err := io.ReadAll(io.LimitReader(f, maxPreview+1))
	if err != nil {
		return err
	}
	if b.Image = imageType(head) != "" && b.Size <= maxImage; b.Image {
		return nil
	}
	if b.Cut = len(head) > maxPreview; b.Cut {
		head = head[:maxPreview]
	}
	b.Text = plainText(head)
	return nil
}

// putBack restores a file or folder.
func (w *Web) putBack(rw http.ResponseWriter, r *http.Request) error {
	c, v, err := w.version(r)
	if err == nil {
		err = w.away(v.In)
	}
	if err != nil {
		return err
	}
	o := history.RestoreOptions{Path: c.whole, At: c.At}
	if to := strings.TrimSpace(r.PostFormValue("to")); to != "" {
		if o.To, err = config.Expand("/", to); err != nil {
			return err
		}
	}
	// Continue after the user closes the page, so that the folder is complete.
	got, err := v.In.Restore(context.WithoutCancel(r.Context()), o)
	if err != nil {
		return err
	}
	what := path.Base(c.Path)
	text := fmt.Sprintf("%s is back", what)
	if o.To != "" {
		text = fmt.Sprintf("%s is in %s", what, config.FolderName(filepath.Dir(got.Path)))
	}
	if !c.At.IsZero() {
		text += ", as of " + human.When(c.At, time.Now())
	}
	if got.Unchanged() {
		text = fmt.Sprintf("%s is already as it was %s", what, human.When(got.Time, time.Now()))
	}
	kept := ""
	if len(got.Replaced) > 0 {
		kept = config.FolderName(filepath.Dir(got.Replaced[0].To))
	}
	w.c.Service.Note(daemon.Event{Kind: daemon.Restored, Result: text, Folder: c.Path})
	body := map[string]any{"Text": text + ".", "Kept": kept, "Lost": len(got.Failed), "Undo": !got.Unchanged(), "Path": c.Path, "Folder": path.Dir(c.Path), "Machine": c.Machine}
	w.render(rw, http.StatusOK, "restored", page{Title: "Restored", View: "/restore", Body: body})
	return nil
}

func (w *Web) undo(rw http.ResponseWriter, r *http.Request) error {
	_, stay, err := history.Undo(w.c.Machine())
	if err == nil && len(stay) > 0 {
		err = fmt.Errorf("%s: %s", stay[0].Path, stay[0].Err)
	}
	if errors.Is(err, history.ErrNoRestore) {
		return &problem{http.StatusBadGateway, human.Sentence(err.Error()), "Only the last restore can be undone, once."}
	}
	if err != nil {
		return err
	}
	w.c.Service.Note(daemon.Event{Kind: daemon.Restored, Result: "The last restore was undone"})
	return w.done(rw, r, "/restore", "undone")
}
