package web

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/internal/calendar"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine/history"
)

const (
	maxFound    = 200
	maxPreview  = 16 << 10        // bytes of a text
	maxDeleted  = 1000            // a folder with more deleted files does not show those of older backups
	deletedTime = 2 * time.Second // for finding the deleted files of a folder
)

// item is an entry of a folder.
type item struct {
	backupPath
	Entry   snapshot.Entry
	Saved   time.Time // of the backup that the entry is from
	Deleted time.Time // of the first backup without it; zero: it was not deleted
	LeftOut bool      // the settings of that backup exclude it
	Offline bool      // its target does not answer
}

// Kind returns "folder", "photo", "raw" for a RAW photo, "film" or "file". It is also the name of the item's icon.
func (i item) Kind() string {
	switch {
	case i.Entry.Dir():
		return "folder"
	case i.Entry.Missing:
		return "file"
	case hasExtension(i.Path, photoExtensions):
		return "photo"
	case hasExtension(i.Path, rawExtensions):
		return "raw"
	case hasExtension(i.Path, videoExtensions):
		return "film"
	}
	return "file"
}

// HasThumbnail reports whether cameras put a small JPEG into this kind of file.
func (i item) HasThumbnail() bool { return hasExtension(i.Path, ".jpg .jpeg "+rawExtensions) }

// Content returns the URL of a photo's or video's data. The arguments are additional query parameters, as name/value
// pairs.
func (i item) Content(more ...any) string { return i.Then(i.Saved).Link("/restore/image", more...) }

// Pick returns the form value that selects the item for a restore. A file is selected as of the snapshot shown. A
// folder is selected as of the time being browsed, because its subfolders may have newer snapshots of their own.
func (i item) Pick() string {
	if i.Entry.Dir() {
		return i.Link("")
	}
	return i.Then(i.Saved).Link("")
}

// systemFolders are the folders that Windows and macOS hide, although their names do not begin with a dot.
var systemFolders = []string{"~/AppData", "~/Library"}

// hidden reports whether the item is a dotfile or a system folder, which file managers would hide. Items in the
// top-level list of backed-up folders are never hidden.
func (i item) hidden() bool {
	inFolder := i.Entry.Name != ""
	return inFolder && (strings.HasPrefix(i.Entry.Name, ".") || slices.Contains(systemFolders, i.Path))
}

// listing groups items in display order: rows of folders and documents, a grid of photos and videos, and finally rows
// of hidden items.
type listing struct{ Folders, Files, Tiles, HiddenFolders, HiddenFiles []item }

func (l *listing) add(i item) {
	group := l.group(i)
	*group = append(*group, i)
}

// group returns a pointer to the section of the listing in which the item belongs, such as l.Folders or
// l.HiddenFiles.
func (l *listing) group(i item) *[]item {
	switch {
	case i.hidden() && i.Entry.Dir():
		return &l.HiddenFolders
	case i.hidden():
		return &l.HiddenFiles
	case i.Entry.Dir():
		return &l.Folders
	case i.Kind() == "file":
		return &l.Files
	}
	return &l.Tiles
}

// Len returns the number of items.
func (l listing) Len() int {
	return len(l.Folders) + len(l.Files) + len(l.Tiles) + len(l.HiddenFolders) + len(l.HiddenFiles)
}

// restoreView is the template data for searching and browsing backups.
type restoreView struct {
	backupPath
	Word      string
	Day       string   // of At, for the date field
	Machines  []string // this machine is the first; nil: there are no backups yet
	Headline  daemon.Headline
	Found     []history.Found
	MoreFound int   // matches that are not listed
	Visit     bool  // the page has no settings
	Unread    error // why Found or Deleted may lack files

	Crumbs         []backupPath
	Time           time.Time  // of the backup
	Earlier, Later time.Time  // of the previous and the next backup; zero: none
	Gone           time.Time  // of the first backup without the folder; zero: it is not deleted
	Away           *pageError // why the contents of the files are not available
	Items, Deleted listing
	AnyLeftOut     bool // among Deleted
	MoreDeleted    bool // older backups may contain more deleted files
}

// restore shows search results, the list of sources, or the contents of a folder, depending on the request.
func (w *Web) restore(r *http.Request) (page, error) {
	p, err := parseBackupPath(r.Form)
	if err != nil {
		return page{}, err
	}

	b := &restoreView{backupPath: p, Word: trimmedField(r, "find"), Headline: w.config.Status().Headline}
	b.Visit = w.visiting()
	view := page{Name: "restore", Title: "Restore", Body: b}
	if !p.At.IsZero() {
		b.Day = p.At.In(calendar.Zone()).Format(time.DateOnly)
	}

	h, err := w.config.History(r.Context(), p.Machine)
	if errors.Is(err, history.ErrNoBackups) {
		view.Live = true
		return view, nil
	}
	if err != nil {
		return page{}, err
	}

	own := w.config.Machine().Settings.Host
	others := slices.DeleteFunc(slices.Clone(h.Main.Hosts), func(s string) bool { return s == own })
	b.Machines = append([]string{own}, others...)
	switch {
	case b.Word != "":
		b.Found, err = h.Search(r.Context(), b.Word, p.At)
		b.MoreFound = max(0, len(b.Found)-maxFound)
		b.Found = b.Found[:len(b.Found)-b.MoreFound]

		// One damaged target must not hide the files at the others.
		if len(b.Found) > 0 {
			b.Unread = err
			err = nil
		}
	case p.Path == "":
		b.listTop(h)
	default:
		err = b.listFolder(r.Context(), h)
	}
	view.Live = b.Away != nil
	return view, err
}

// PathOf returns the path of a search result, which may belong to another machine.
func (b *restoreView) PathOf(f history.Found) backupPath {
	p := b.To(f.Path)
	p.Machine = cmp.Or(f.From, p.Machine)
	return p
}

// listTop lists the folders that have backups.
func (b *restoreView) listTop(h *history.History) {
	for _, s := range h.Present(b.At) {
		e := snapshot.Entry{Type: "dir", Size: s.Stats.Bytes, ModTime: s.Time}
		if s.File() != "" {
			e.Type = "file"
		}
		b.Items.add(item{backupPath: b.To(s.Covers()), Entry: e, Saved: s.Time})
	}
}

// listFolder fills the view with a folder's contents at the time being browsed. It also lists files deleted before that
// time, and finds the previous and next backups for the navigation links.
func (b *restoreView) listFolder(ctx context.Context, h *history.History) error {
	v, err := h.At(ctx, b.absolute(), b.At)
	if err != nil {
		return err
	}

	b.Crumbs = b.Way(history.Top(v.Backup))
	b.Time = v.Time
	b.Away = offlineError(v.In)
	b.Gone = b.deletedAt(ctx, h)
	all, err := children(ctx, v.In, v.Backup, v.Inside)
	if err != nil && b.Away != nil { // this machine has never seen the folder
		return b.Away
	}

	known := make(map[string]bool)
	for _, e := range all {
		known[e.Name] = true
		b.Items.add(item{
			backupPath: b.To(path.Join(b.Path, e.Name)),
			Entry:      e.Entry,
			Saved:      v.Time,
			Offline:    v.In.Away,
		})
	}

	// The backups are sorted by time, so the last older one is the previous, and the first newer one is the next.
	var older []*snapshot.Snapshot
	for _, s := range v.In.Backups {
		switch {
		case s.Source != v.Backup.Source:
		case s.Time.Before(v.Time):
			b.Earlier = s.Time
			older = append(older, s)
		case s.Time.After(v.Time) && b.Later.IsZero():
			b.Later = s.Time
		}
	}

	if !v.Backup.Incomplete { // otherwise, files that are not saved yet would look deleted
		b.listDeleted(ctx, v, older, known)
	}
	return err
}

// deletedAt returns the time of the first complete snapshot made after p was deleted. It returns the zero time if p
// still exists, has been restored, or cannot be looked up. It ignores p.At and always consults the newest snapshots.
func (p backupPath) deletedAt(ctx context.Context, h *history.History) time.Time {
	last, err := h.At(ctx, p.absolute(), time.Time{})
	if err != nil || !last.Deleted {
		return time.Time{}
	}

	// The path may have been restored since the last backup, or merely be excluded. Skip network shares, which may
	// hang.
	if p.Machine == "" && !config.OnShare(p.absolute()) {
		_, err = os.Lstat(p.absolute())
		if err == nil {
			return time.Time{}
		}
	}

	// Perhaps only another target has a later backup.
	backups := slices.Clone(last.In.Backups)
	for _, present := range h.Present(time.Time{}) {
		backups = append(backups, present.Snapshot)
	}
	for _, s := range backups {
		if s.Source == last.Backup.Source && s.Time.After(last.Time) && !s.Incomplete {
			return s.Time
		}
	}
	return time.Time{}
}

// children returns the entries of a folder in a backup, sorted by name regardless of case.
func children(ctx context.Context, h *history.Listing, s *snapshot.Snapshot, dir string) ([]*snapshot.Child, error) {
	all, err := h.Repo(s).List(ctx, s, dir)
	slices.SortStableFunc(all, func(a, b *snapshot.Child) int {
		return strings.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name))
	})
	return all, err
}

// listDeleted searches older snapshots for files that were deleted from the folder v. It adds them to b.Deleted, most
// recently deleted first. The map holds the names already on the page, which are skipped.
//
// The search is limited in duration and number of results. If a snapshot is unreadable, it saves the error in b.Unread
// and continues.
func (b *restoreView) listDeleted(
	ctx context.Context, v history.Version, older []*snapshot.Snapshot, known map[string]bool,
) {
	ctx, cancel := context.WithTimeout(ctx, deletedTime)
	defer cancel()

	// listed is the version of the folder that was listed last, and later is the backup after s.
	listed := v.Entry
	later := v.Backup
	for _, s := range slices.Backward(older) {
		b.MoreDeleted = ctx.Err() != nil || b.Deleted.Len() >= maxDeleted
		if b.MoreDeleted {
			return
		}

		var all []*snapshot.Child
		var rules *history.Exclusions
		dir, err := v.In.Repo(s).Stat(ctx, s, v.Inside)

		// A deletion changes the size or the time of the folder, so an equal folder need not be listed again.
		if err == nil && (dir.Size != listed.Size || !dir.ModTime.Equal(listed.ModTime)) {
			all, err = children(ctx, v.In, s, v.Inside)
			rules = v.In.Exclusions(s, later)
			listed = dir
		}
		switch {
		case err == nil, errors.Is(err, snapshot.ErrNoPath), dir.Missing:
			// The backup was read, or it has no files in this folder.
		case ctx.Err() != nil:
			b.MoreDeleted = true
		default:
			b.Unread = err
		}

		for _, e := range all {
			if known[e.Name] || e.Missing {
				continue
			}
			known[e.Name] = true
			i := item{
				backupPath: b.To(path.Join(b.Path, e.Name)),
				Entry:      e.Entry,
				Saved:      s.Time,
				Deleted:    later.Time,
				LeftOut:    rules.Cover(ctx, path.Join(v.Inside, e.Name), e.Entry),
				Offline:    v.In.Away,
			}
			if !i.At.IsZero() { // without a time, a link finds the last version
				i.At = s.Time
			}
			b.Deleted.add(i)
			b.AnyLeftOut = b.AnyLeftOut || i.LeftOut
		}
		later = s
	}
}

// fileView is the template data for a file's version list and preview.
type fileView struct {
	item           // the chosen version
	Versions       []history.Version
	Times          []string         // when each version was backed up
	Modified       []string         // when each version was last changed
	Older, Newer   *history.Version // than the chosen one
	Local          int              // index of the version that is on this machine, or -1
	Previous, Next *item            // in the folder
	Number, Of     int              // position in the folder
	Away           *pageError
	Unread         error // why Versions may lack those at one target
	Media          bool  // the file is a photo or a video
	PDF            bool  // the browser's viewer may show the file
	Text           string
	Extracted      bool // Text comes from a document and lacks its layout
}

// file shows the versions of a file. Unless the request specifies a time, it previews the newest version that differs
// from the local file, since that is the one the user is likely to want back.
func (w *Web) file(r *http.Request) (page, error) {
	p, h, err := w.history(r.Context(), r.Form)
	if err != nil {
		return page{}, err
	}
	all, err := h.Versions(r.Context(), p.absolute())
	if len(all) == 0 {
		return page{}, err
	}

	b := &fileView{Versions: all, Local: localVersion(p.absolute(), all), Unread: err}
	var times, modified []time.Time
	for _, v := range all {
		times = append(times, v.Time)
		modified = append(modified, v.Modified())
	}
	b.Times = human.Moments(times, time.Now())
	b.Modified = human.Moments(modified, time.Now())

	// The versions are sorted with the newest first. Choose the newest version that is not after the requested time. If
	// there is no such version, choose the newest of all. Without a time, skip the newest if this machine has it.
	until, err := time.Parse(time.RFC3339Nano, r.FormValue("version"))
	if err != nil {
		until = p.At
	}
	chosen := max(0, slices.IndexFunc(times, func(t time.Time) bool { return !t.After(until) }))
	if until.IsZero() && b.Local == 0 && len(all) > 1 {
		chosen = 1
	}

	v := all[chosen]
	if chosen > 0 {
		b.Newer = &all[chosen-1]
	}
	if chosen+1 < len(all) {
		b.Older = &all[chosen+1]
	}

	b.item = item{backupPath: p, Entry: v.Entry, Saved: v.Time}
	b.Away = offlineError(v.In)
	b.findNeighbours(r.Context(), h)
	view := page{Name: "file", Title: p.Name(), Live: b.Away != nil, Body: b}
	if b.Away != nil || v.Entry.Type != "file" {
		return view, nil
	}
	return view, b.addPreview(r.Context(), version{backupPath: p, Version: v})
}

// addPreview chooses how to preview the file version v: as a photo or video, as a PDF, or as text. For text files and
// office documents, it reads the beginning into b.Text.
func (b *fileView) addPreview(ctx context.Context, v version) error {
	f, kind, err := v.open(ctx)
	if err != nil {
		return err
	}

	b.Media = f.Size() > 0 && (showable(kind) || b.Kind() != "file")
	switch kind {
	case "application/pdf":
		b.PDF = f.Size() <= maxDocument
		return nil
	case "application/zip":
		b.Extracted = true
		b.Text, err = documentText(v.Path, f)
		return err
	}

	head, err := io.ReadAll(io.LimitReader(f, maxPreview))
	b.Text = plainText(head)
	if b.Text != "" && f.Size() > maxPreview {
		b.Text += "\n…"
	}
	return err
}

// localVersion returns the index of the backed-up version that matches the local file in size and modification time.
// It returns -1 if none matches or the file is on a network share.
func localVersion(file string, all []history.Version) int {
	if config.OnShare(file) { // it may hang
		return -1
	}
	info, err := os.Lstat(file)
	return slices.IndexFunc(all, func(v history.Version) bool {
		return err == nil && v.Describes(file, info)
	})
}

// findNeighbours sets the file's position within its folder and the previous and next files, for the navigation
// links. It leaves them unset if the folder cannot be read.
func (b *fileView) findNeighbours(ctx context.Context, h *history.History) {
	v, err := h.At(ctx, b.absolute(), b.At)
	if err != nil {
		return
	}

	entries, _ := children(ctx, v.In, v.Backup, path.Dir(v.Inside))
	var folder listing
	for _, e := range entries {
		folder.add(item{backupPath: b.To(path.Join(b.Up().Path, e.Name)), Entry: e.Entry})
	}

	// The neighbours are in the same group of the view, such as the photos. Number counts from 1.
	all := *folder.group(b.item)
	b.Number = 1 + slices.IndexFunc(all, func(i item) bool { return i.Path == b.Path })
	b.Of = len(all)
	if b.Number > 1 {
		b.Previous = &all[b.Number-2]
	}
	if b.Number < b.Of {
		b.Next = &all[b.Number]
	}
}

// plainText returns the beginning of a file as text, or "" if the file contains something else.
func plainText(b []byte) string {
	text := string(b)
	for n := 1; n < utf8.UTFMax && !utf8.ValidString(text); n++ { // the end may be a part of a character
		text = text[:len(text)-1]
	}
	if !utf8.ValidString(text) || strings.Contains(text, "\x00") {
		return ""
	}
	return human.Printable(strings.ReplaceAll(text, "\r", ""))
}
