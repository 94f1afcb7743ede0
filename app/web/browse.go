package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"coffer/backup/change"
	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/internal/human"
	"coffer/machine/catalog"
)

const (
	maxFound  = 200
	pageSize  = 200 // items of a folder
	maxPicked = 200 // items that "Put back all" picks; more of them are restored as the folder's missing files

	// These limit the search for a folder's deleted files.
	quickSearchTimeout    = 2 * time.Second
	thoroughSearchTimeout = 30 * time.Second

	nameSearchTimeout = 10 * time.Second // then a search by name covers only the newest backup
)

// item is an entry of a folder.
type item struct {
	backupPath
	Entry   snapshot.Entry
	Saved   time.Time // of the backup that the entry is from
	Offline bool      // its target is offline

	// See [catalog.FolderEntry].
	Absent, Excluded, Moved, Edited bool
	Deleted                         time.Time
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
func (i item) Content(more ...any) string { return i.WithTime(i.Saved).Link("/files/image", more...) }

// Pick returns the form value that selects the item for a restore. A file is selected as of the snapshot shown. A
// folder is selected as of the time being browsed, because its subfolders may have newer snapshots of their own.
//
// A deleted item is marked as such. It may exist again by the time of the click, and must not be replaced then.
func (i item) Pick() string {
	p := i.backupPath
	if !i.Entry.Dir() {
		p.At = i.Saved
	}
	if i.Absent && !i.Excluded {
		return p.Link("", "deleted", "1")
	}
	return p.Link("")
}

// nounFor returns what to call the items, such as "photo".
func nounFor(items []*item) string {
	nouns := map[string]string{"folder": "folder", "file": "file", "photo": "photo", "raw": "photo", "film": "video"}
	noun := "file"
	for n, i := range items {
		switch own := nouns[i.Kind()]; {
		case n == 0 || own == noun:
			noun = own
		case own == "folder" || noun == "folder":
			return "item"
		default:
			noun = "file"
		}
	}
	return noun
}

// systemFolders are the folders that Windows and macOS hide, although their names do not begin with a dot.
var systemFolders = []string{"~/AppData", "~/Library"}

// hidden reports whether the item is a dotfile or a system folder, which file managers would hide. Items in the
// top-level list of backed-up folders are never hidden.
func (i item) hidden() bool {
	inFolder := i.Entry.Name != ""
	return inFolder && (strings.HasPrefix(i.Entry.Name, ".") || slices.Contains(systemFolders, i.Path))
}

// amongAll reports whether "Choose all" chooses the item in a folder with several pages.
func (i item) amongAll() bool { return !i.Entry.Missing && !i.hidden() }

// Open returns the URL that shows the item.
func (i item) Open() string {
	if i.Entry.Dir() {
		return i.Link("/files")
	}
	return i.Link("/files/file")
}

var folderIcons = map[string]string{
	"~/Desktop": "computer", "~/Documents": "file", "~/Downloads": "download", "~/Movies": "film", "~/Music": "music",
	"~/Pictures": "photo", "~/Videos": "film",
}

// Icon returns the name of the item's icon.
func (i item) Icon() string {
	switch {
	case i.Entry.Dir():
		return cmp.Or(folderIcons[i.Path], "folder")
	case i.Kind() != "file":
		return i.Kind()
	case hasExtension(i.Path, ".mp3 .m4a .flac .ogg .opus .wav"):
		return "music"
	case hasExtension(i.Path, ".xlsx .xls .ods .csv .numbers"):
		return "table"
	}
	return "file"
}

// EntryCount returns the number of files and folders in a folder, at all depths.
func (i item) EntryCount() int { return int(i.Entry.Count) }

// group is a part of a folder's page. The constants are in the order of display.
type group int

const (
	groupFolders group = iota
	groupFiles
	groupTiles // photos and videos
	groupHiddenFolders
	groupHiddenFiles
)

func (i item) group() group {
	switch {
	case i.hidden() && i.Entry.Dir():
		return groupHiddenFolders
	case i.hidden():
		return groupHiddenFiles
	case i.Entry.Dir():
		return groupFolders
	case i.Kind() == "file":
		return groupFiles
	}
	return groupTiles
}

// itemsOf returns the entries of f, which is the folder p, sorted by group and then by [sortKey].
func (p backupPath) itemsOf(f catalog.Folder) []*item {
	type sortable struct {
		*item
		group group
		name  string
	}
	items := make([]item, len(f.Entries))
	all := make([]sortable, len(f.Entries))
	for n, e := range f.Entries {
		i := &items[n]
		*i = item{
			backupPath: backupPath{p.Machine, path.Join(p.Path, e.Name), p.At},
			Entry:      e.Entry, Saved: e.Snapshot.Time, Offline: f.Listing.Offline,
			Absent: e.Absent, Excluded: e.Excluded, Moved: e.Moved, Edited: e.Edited, Deleted: e.DeletedAt,
		}
		if e.Snapshot != f.Snapshot { // without a time, a link finds the last version
			i.At = time.Time{}
		}
		all[n] = sortable{i, i.group(), sortKey(e.Name)}
	}
	slices.SortFunc(all, func(a, b sortable) int {
		if a.group != b.group || a.name != b.name {
			return cmp.Or(cmp.Compare(a.group, b.group), strings.Compare(a.name, b.name))
		}
		return strings.Compare(a.Entry.Name, b.Entry.Name)
	})

	sorted := make([]*item, len(all))
	for n, s := range all {
		sorted[n] = s.item
	}
	return sorted
}

// sortKey returns a key that orders names as file managers do: regardless of case, and with IMG_2 before IMG_10.
func sortKey(name string) string {
	const digits = "0123456789"
	var key strings.Builder
	for name = strings.ToLower(name); ; {
		start := strings.IndexAny(name, digits)
		if start < 0 {
			return key.String() + name
		}
		rest := strings.TrimLeft(name[start:], digits)
		number := strings.TrimLeft(name[start:len(name)-len(rest)], "0")

		// A number sorts where its digits would, and then by its length.
		key.WriteString(name[:start])
		key.WriteByte('0')
		key.WriteRune(rune(len(number)))
		key.WriteString(number)
		name = rest
	}
}

// filesView is the template data for browsing and searching backups.
type filesView struct {
	backupPath
	navigation
	Machines []string // this machine is the first; nil: there are no backups yet
	Headline daemon.Headline
	ReadOnly bool  // this is a read-only session, which has no settings
	ReadErr  error // why search results or deleted files may be missing

	Query      string
	Found      []catalog.SearchResult
	MoreFound  int  // matches that are not listed
	OnlyNewest bool // searching the older backups took too long

	Folders, Files, Tiles, Hidden []*item // of this page
	First, Last, Total            int     // its range among all items, counting from 1
	PreviousPage, NextPage        string  // URLs
	AmongAll                      int     // see [item.amongAll]
	Sources                       []item  // backed-up folders that the first page lists separately

	DidNotExist bool       // the folder did not exist at the time
	DeletedAt   time.Time  // see [catalog.Folder]
	Moved       bool       // the same
	MoreDeleted bool       // the same
	Unfinished  bool       // the same
	OfflineErr  *pageError // why the contents of the files are not available
	Alert       *change.Alert
	Deletion    *deletion
	Recent      []mark      // deletions anywhere below the first folder
	Undoable    *restoreRun // the last rewind, if it can be undone
	Dock        *dock
}

// files serves [Web.browse]. A search has no time limit, because its first one may have to download every directory.
func (w *Web) files(rw http.ResponseWriter, r *http.Request) error {
	if trimmedField(r, "find") != "" {
		return w.showSlow(w.browse)(rw, r)
	}
	return w.show(w.browse)(rw, r)
}

// browse shows search results, the contents of a folder or the versions of a file, depending on the request.
func (w *Web) browse(r *http.Request) (page, error) {
	ctx := r.Context()
	p, err := parseBackupPath(r.Form)
	if err != nil {
		return page{}, err
	}

	b := &filesView{backupPath: p, Query: trimmedField(r, "find"), Headline: w.config.Status().Headline, ReadOnly: w.isReadOnly()}
	view := page{Name: "files", Title: "Files", Body: b}
	cat, err := w.config.Catalog(ctx, p.Machine)
	if errors.Is(err, catalog.ErrNoBackups) {
		view.Live = true
		return view, nil
	}
	if err != nil {
		return page{}, err
	}

	own := w.config.Machine().Settings.Host
	others := slices.DeleteFunc(slices.Clone(cat.Primary.Hosts), func(s string) bool { return s == own })
	b.Machines = append([]string{own}, others...)

	all := sourcesOf(cat)
	if b.Path == "" && b.Query == "" {
		b.Path = all.top
	}
	b.navigation = all.navigate(ctx, b.backupPath)
	if b.Query != "" {
		return view, w.search(r, cat, b)
	}

	if b.IsTop {
		b.Sources = all.others(p)
	} else {
		view.Title = b.Name()
	}
	if b.Path != "" {
		err = w.listFolder(r, cat, b)
	}
	if errors.Is(err, errNoFolder) {
		return w.file(r)
	}
	view.Live = b.OfflineErr != nil
	return view, err
}

var errNoFolder = errors.New("the path is not a folder")

// search fills the view with the search results. Unless the form has the field "thorough", it gives up on the older
// backups after a while.
func (w *Web) search(r *http.Request, cat *catalog.Catalog, b *filesView) (err error) {
	ctx := r.Context()
	if !r.Form.Has("thorough") {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, w.searchTimeout)
		defer cancel()
	}

	b.Found, err = cat.Search(ctx, b.Query, time.Time{})
	if err != nil && ctx.Err() != nil {
		b.OnlyNewest = true
		b.Found, err = cat.SearchNewest(r.Context(), b.Query)
	}
	b.MoreFound = max(0, len(b.Found)-maxFound)
	b.Found = b.Found[:len(b.Found)-b.MoreFound]
	if len(b.Found) == 0 {
		return err
	}

	// One damaged target must not hide the files at the others.
	b.ReadErr = err
	return nil
}

// ItemOf returns a search result as an item, which may belong to another machine.
func (v *filesView) ItemOf(f catalog.SearchResult) item {
	i := item{backupPath: v.WithPath(f.Path).WithTime(time.Time{}), Absent: !f.Deleted.IsZero(), Deleted: f.Deleted, Excluded: f.Excluded, Moved: f.Moved}
	i.Machine = cmp.Or(f.From, i.Machine)
	if f.Dir {
		i.Entry.Type = "dir"
	}
	return i
}

// listFolder fills the view with the folder's contents at the time being browsed. If they need several pages, it
// chooses the one with the entry named in the form field "show".
//
// The first view of a folder with a long history may lack its older deleted files and the timeline, so that it appears at
// once. The page's script then asks again with the field "thorough".
func (w *Web) listFolder(r *http.Request, cat *catalog.Catalog, b *filesView) error {
	ctx := r.Context()
	f, err := cat.Folder(ctx, b.absolute(), b.At, w.folderOptions(r.Form.Has("thorough")))
	if errors.Is(err, catalog.ErrNotBackedUp) && !b.At.IsZero() {
		// The timeline has to stay, so that the user can choose another time.
		b.DidNotExist = true
		f = catalog.Folder{Superseded: true}
		f.Version, err = cat.At(ctx, b.absolute(), time.Time{})
		f.Time = b.At
	}
	if f.Listing != nil && !f.Entry.Dir() {
		return errNoFolder
	}
	if f.Listing != nil {
		b.OfflineErr = offlineError(f.Listing)
	}
	if err != nil && b.OfflineErr != nil { // this machine has never seen the folder
		return b.OfflineErr
	}
	if err != nil {
		return err
	}
	if b.OfflineErr != nil {
		b.OfflineErr.Text = fmt.Sprintf("You can look around, but previews and putting files back need “%s”.", f.Listing.Target.Name)
	}

	items := b.itemsOf(f)
	b.showPage(items, r.FormValue("show"))
	b.DeletedAt = f.DeletedAt
	b.Moved = f.Moved
	b.MoreDeleted = f.MoreDeleted
	b.Unfinished = f.Unfinished
	b.ReadErr = f.ScanErr
	b.Deletion = b.deletionIn(f)

	m := w.config.Machine()
	source := w.sourceOf(b.backupPath)
	for _, alert := range m.Alerts() {
		if alert.Source == source {
			b.Alert = &alert
		}
	}
	run := w.restorer.last()
	if run.undoable(m) && run.Mode == modeExact && !run.Undone && w.sourceOf(run.Path) == source {
		b.Undoable = run
	}

	b.Dock = &dock{Source: b.WithPath(catalog.LocalDir(f.Snapshot)), Time: f.Time, Earlier: f.PrevState, Later: f.NextState, Past: f.Superseded}
	if source != "" && !b.DidNotExist {
		b.Dock.RewindLink = previewLink(b.Path, f.Snapshot.ID, modeExact)
	}
	points, ready := w.timelines.get(ctx, cat, f.Snapshot.Source)
	if !ready {
		b.Dock.Pending = true
		return nil
	}

	var incidents []catalog.Incident
	if b.Machine == "" || len(m.Alerts())+len(m.Deletions()) == 0 { // those are this machine's
		incidents = cat.Incidents(f.Snapshot.Source, points)
	}
	deletions := b.Deletion.marks(b.backupPath)
	if b.IsTop && !b.DidNotExist {
		deletions = recentDeletions(b.backupPath, points, func(p catalog.TimelinePoint) int { return p.Visible.Deleted })
	}
	if b.IsTop && !f.Superseded && b.Alert == nil {
		b.Recent = recentDeletions(b.backupPath, points, cat.StillDeleted)
	}
	b.Dock.addTimeline(b.backupPath, points, incidents, deletions)
	return nil
}

func (w *Web) folderOptions(thorough bool) catalog.FolderOptions {
	o := catalog.FolderOptions{Cache: &w.folders, Timeout: w.folderTimeout, Thorough: thorough}
	if thorough {
		o.Timeout = max(o.Timeout, thoroughSearchTimeout)
	}
	return o
}

// Latest returns the folder without a time.
func (v *filesView) Latest() backupPath { return v.WithTime(time.Time{}) }

// Thorough returns the URL of this folder with all that was deleted recently.
func (v *filesView) Thorough() string { return v.Link("/files", "thorough", "1") }

// SearchAll returns the URL of this search without its time limit.
func (v *filesView) SearchAll() string { return v.Link("/files", "find", v.Query, "thorough", "1") }

// ShowItem returns the URL of the page of this folder that lists i.
func (v *filesView) ShowItem(i *item) string { return i.WithTime(v.At).LinkInParent() }

// showPage puts the page of items that contains the entry named show into the view, or else the first page.
func (v *filesView) showPage(items []*item, show string) {
	at := max(0, slices.IndexFunc(items, func(i *item) bool { return i.Entry.Name == show }))
	from := at / pageSize * pageSize
	to := min(from+pageSize, len(items))
	v.First = from + 1
	v.Last = to
	v.Total = len(items)
	for _, i := range items {
		if i.amongAll() {
			v.AmongAll++
		}
	}
	if from > 0 {
		v.PreviousPage = v.Link("/files", "show", items[from-pageSize].Entry.Name)
	}
	if to < len(items) {
		v.NextPage = v.Link("/files", "show", items[to].Entry.Name)
	}

	lists := [...]*[]*item{&v.Folders, &v.Files, &v.Tiles, &v.Hidden, &v.Hidden}
	for _, i := range items[from:to] {
		*lists[i.group()] = append(*lists[i.group()], i)
	}
}

// deletion is the deleted items of a folder that "Put back all" restores.
type deletion struct {
	*catalog.FolderDeletion
	Items []*item
	Last  *item // is Latest
}

// deletionIn returns the deleted items of f, which is the folder p, except the hidden ones. It returns nil if there are none.
func (p backupPath) deletionIn(f catalog.Folder) *deletion {
	d := f.Deletion(func(e catalog.FolderEntry) bool {
		return !item{Path: path.Join(p.Path, e.Name), Entry: e.Entry}.hidden()
	})
	if d == nil {
		return nil
	}

	f.Entries = d.Entries
	items := p.itemsOf(f)
	last := slices.IndexFunc(items, func(i *item) bool { return i.Entry.Name == d.Latest.Name })
	return &deletion{FolderDeletion: d, Items: items, Last: items[last]}
}

// Text says what was deleted, as in "4 photos were deleted".
func (d *deletion) Text() string {
	if len(d.Items) == 1 {
		return "“" + d.Last.Name() + "” was deleted"
	}
	return human.Count(len(d.Items), nounFor(d.Items)) + " were deleted"
}

// PreviewLink returns the URL that previews putting back the folder's missing files, if the items are too many to pick.
func (d *deletion) PreviewLink() string {
	if len(d.Items) <= maxPicked {
		return ""
	}
	return previewLink(d.Last.Parent().Path, d.MainSnapshot.ID, modeMissing)
}

// marks returns the latest deletion for the timeline of its folder, if it has a time. d may be nil.
func (d *deletion) marks(folder backupPath) []mark {
	if d == nil || d.Latest.DeletedAt.IsZero() {
		return nil
	}
	before := folder.WithTime(d.Latest.DeletedAt.Add(-time.Nanosecond))
	return []mark{{Kind: "deleted", Files: d.DeletedWithLatest, Time: d.Latest.DeletedAt, Link: before.Link("/files")}}
}
