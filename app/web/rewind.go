package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/machine/catalog"
)

// The modes of restoring a folder to a backup, as in the form field "mode".
const (
	modeMissing = "missing" // put back only the missing files
	modeExact   = "exact"   // make the folder match the backup
	modeForce   = "force"   // exact, in spite of obstacles such as open files
	modeRoom    = "room"    // exact, with [catalog.RestoreOptions.MakeRoom]
	modeDiscard = "discard" // exact, with [catalog.RestoreOptions.Discard]
)

// rewindView shows what taking a folder back to one of its backups would change, or putting back only its missing files.
type rewindView struct {
	navigation
	Folder  backupPath // to restore: Source, or a folder inside it
	Source  string     // the configured folder
	Missing bool       // the preview is for modeMissing

	Backup   *snapshot.Snapshot
	Incident *catalog.Incident // the incident that follows Backup
	Preview  *catalog.Preview
	Photos   []item      // some of those that would come back
	Noun     string      // for the missing files
	Problem  *pageError  // why there is no preview
	Earlier  advice.Hint // what to do if Backup is lost
}

// previewLink returns the URL that previews restoring folder from the snapshot with the given ID in modeMissing or
// modeExact. The link uses an ID because a time would silently select an earlier snapshot once the intended one has
// expired.
func previewLink(folder, id, mode string) string {
	return link("/files/back", "path", folder, "backup", id, "mode", mode)
}

// rewindLink is like [previewLink], but lets the page choose the mode. It suggests only the missing files, unless an
// attack followed the snapshot.
func rewindLink(folder, id string) string { return previewLink(folder, id, "") }

var errBackupExpired = &pageError{http.StatusGone, "This backup no longer exists.", advice.Say("Choose another time.")}

// sourceOf returns the name of the closest configured folder or bucket that contains p, or "" if there is none. Only
// such a path can be taken back.
func (w *Web) sourceOf(p backupPath) string {
	if p.Machine != "" || p.Path == "" || w.isReadOnly() {
		return ""
	}

	var innermost config.Folder
	for _, f := range w.config.Machine().Settings.Folders {
		if _, inside := config.Within(f.Path, p.absolute()); inside && len(f.Command) == 0 && len(f.Path) > len(innermost.Path) {
			innermost = f
		}
	}

	// The deletion of a bucket ends its backups, but a restore creates it again.
	if innermost.Name == "" && catalog.InBucket(p.Path) {
		bucket, _, _ := strings.Cut(strings.TrimPrefix(p.Path, config.BucketsDir+"/"), "/")
		return config.BucketsDir + "/" + bucket
	}
	return innermost.Name
}

// rewindFolder returns the folder that the request asks to take back, and the result of [Web.sourceOf] for it.
func (w *Web) rewindFolder(r *http.Request) (folder backupPath, source string, err error) {
	if folder, err = parseBackupPath(r.Form); err != nil {
		return folder, "", err
	}
	if folder.Path == "" {
		return folder, "", &pageError{http.StatusBadRequest, "No folder is selected.", nil}
	}
	if source = w.sourceOf(folder); source == "" {
		return folder, "", &pageError{http.StatusNotFound, "Only a folder that this computer backs up can be taken back.", nil}
	}
	return folder, source, nil
}

// rewind previews restoring a folder from the snapshot in the "backup" form field. The request has no time limit,
// because the preview examines every file in the folder.
func (w *Web) rewind(r *http.Request) (page, error) {
	ctx := r.Context()
	folder, source, err := w.rewindFolder(r)
	if err != nil {
		return page{}, err
	}
	cat, err := w.config.Catalog(ctx, "")
	if err != nil {
		return page{}, err
	}

	// An attack outranks a deletion that began with the same backup.
	v := &rewindView{navigation: sourcesOf(cat).navigate(ctx, folder), Folder: folder, Source: source}
	id := r.FormValue("backup")
	points, _ := w.timelines.get(ctx, cat, source)
	for _, i := range cat.Incidents(source, points) {
		if i.Before.ID == id && !v.Precedes(report.Ransomware) {
			v.Incident = &i
		}
	}
	mode := r.FormValue("mode")
	v.Missing = mode == modeMissing || (mode == "" && !v.Precedes(report.Ransomware))

	p := page{Name: "rewind", Title: "Take back " + folder.Name(), Body: v}
	if err := v.preview(ctx, cat, id); err != nil {
		v.Problem = explain(err)
		offline := v.Problem.status == http.StatusServiceUnavailable && !errors.Is(err, catalog.ErrPending)
		if offline || errors.Is(err, errBackupExpired) {
			v.Earlier = cat.EarlierHint(ctx, id, catalog.RestoreOptions{Path: folder.absolute(), Exact: !v.Missing, Missing: v.Missing})
		}
		p.Live = v.Problem.status == http.StatusServiceUnavailable
	}
	return p, nil
}

// preview selects the snapshot id and compares the folder with it.
func (v *rewindView) preview(ctx context.Context, cat *catalog.Catalog, id string) error {
	backup, named, err := openCatalogAt(ctx, cat, id)
	v.Backup = backup
	if err != nil {
		return err
	}
	preview, err := named.Preview(ctx, catalog.RestoreOptions{Path: v.Folder.absolute(), Exact: !v.Missing, Missing: v.Missing})
	if errors.Is(err, catalog.ErrNotBackedUp) {
		return &pageError{http.StatusNotFound, "This folder did not exist at that time.",
			advice.Say("Choose another time.")}
	}
	if err != nil {
		return err
	}
	v.Preview = &preview
	v.Photos, v.Noun = samplePhotos(ctx, named, preview.Missing)
	return nil
}

// maxSamplePhotos is how many photos illustrate a restore.
const maxSamplePhotos = 5

// samplePhotos returns the first few photos among files, as cat has them, and what to call the files.
func samplePhotos(ctx context.Context, cat *catalog.Catalog, files catalog.FileSet) (photos []item, noun string) {
	noun = "photo"
	if files.Count == 0 || files.Count > len(files.Paths) {
		noun = "file"
	}

	for _, file := range files.Paths {
		if !hasExtension(file, photoExtensions) {
			noun = "file"
			continue
		}
		if len(photos) == maxSamplePhotos {
			continue
		}

		// What cannot be read is reported by the preview or the restore.
		if then, err := cat.At(ctx, file, time.Time{}); err == nil && then.Entry.Type == "file" {
			photos = append(photos, item{backupPath: backupPath{}.WithPath(file), Entry: then.Entry, Saved: then.Time})
		}
	}
	return photos, noun
}

// Link returns the URL of the preview in another mode.
func (v *rewindView) Link(mode string) string { return previewLink(v.Folder.Path, v.Backup.ID, mode) }

// Moment returns the time of the backup that the files come from.
func (v *rewindView) Moment() string { return longTime(v.Preview.Time) }

// Mode returns the mode of the preview.
func (v *rewindView) Mode() string {
	if v.Missing {
		return modeMissing
	}
	return modeExact
}

// SuggestedLink returns the URL of the preview that a warning suggests instead, or "". It is set if the chosen backup looks
// encrypted or emptied itself. An earlier deletion does not hold up a rewind, because putting back the missing files would
// not undo an attack.
func (v *rewindView) SuggestedLink() string {
	for _, g := range v.Preview.Gaps {
		emptied := g.Kind == report.Deleted && v.Missing
		if g.Kind != report.Ransomware && !emptied {
			continue
		}
		for _, step := range g.Hint {
			if step.Action.Is(action.RestoreExact) || step.Action.Is(action.RestoreMissing) {
				return linkButton(step.Action).Link
			}
		}
	}
	return ""
}

// openCatalogAt opens the catalog for restoring from the backup in all that has the given ID, like "restore --at ID". It
// returns that backup's snapshot if there is one, even with an error.
func openCatalogAt(ctx context.Context, all *catalog.Catalog, id string) (*snapshot.Snapshot, *catalog.Catalog, error) {
	b, err := all.ByID(id)
	if err != nil {
		return nil, nil, errBackupExpired
	}
	if l := all.ListingOf(b); l.Pending {
		return b.Snapshot, nil, checkOnline(l)
	} else if l.Offline {
		why := offlineWith(l, "Then you can continue.")
		why.Text = fmt.Sprintf("This backup is on %q, which is not connected.", b.Offline)
		return b.Snapshot, nil, why
	}

	cat, err := catalog.Open(ctx, all.Machine, catalog.Query{UntilID: b.ID})
	if errors.Is(err, snapshot.ErrNoSnapshot) {
		err = errBackupExpired
	}
	return b.Snapshot, cat, err
}

// Precedes reports whether the chosen backup is the last one before an incident of the given kind.
func (v *rewindView) Precedes(kind report.GapKind) bool {
	return v.Incident != nil && v.Incident.Kind == kind
}

// ModeThatFits returns the mode of a rewind that gets past the preview's lack of space, or "" if there is none or space
// is not short.
func (v *rewindView) ModeThatFits() string {
	all := func(helps func(catalog.Shortage) bool) bool {
		return !slices.ContainsFunc(v.Preview.Shortages, func(s catalog.Shortage) bool { return !helps(s) })
	}
	switch {
	case len(v.Preview.Shortages) == 0:
		return ""
	case all(catalog.Shortage.MakeRoomHelps):
		return modeRoom
	case all(catalog.Shortage.DiscardHelps):
		return modeDiscard
	}
	return ""
}

// fileList is a summary line in the rewind preview, which expands to list the first files.
type fileList struct {
	Icon, Tone string
	Count      int
	Text       string // follows the number
	Paths      []string
	More       int
}

// List merges sets of files into one summary line with their total count and the first 100 paths. one and many
// are the singular and plural forms of the text that follows the count.
func (*rewindView) List(icon, tone, one, many string, sets ...catalog.FileSet) fileList {
	const shown = 100
	list := fileList{Icon: icon, Tone: tone, Text: many}
	for _, set := range sets {
		list.Count += set.Count
		for _, path := range set.Paths[:min(len(set.Paths), shown-len(list.Paths))] {
			list.Paths = append(list.Paths, config.FolderName(path))
		}
	}

	list.More = list.Count - len(list.Paths)
	if list.Count == 1 {
		list.Text = one
	}
	return list
}
