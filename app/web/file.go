package web

import (
	"context"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine/catalog"
)

const maxPreview = 16 << 10 // bytes of a text

// cutMark ends a preview that shows only the beginning of a text.
const cutMark = "\n…"

// fileView is the template data for a file's version list and preview.
type fileView struct {
	item // the chosen version
	navigation
	Chosen         int // its index in Versions
	Versions       []catalog.Version
	Times          []string         // when each version was backed up
	Modified       []string         // when each version was last changed
	Older, Newer   *catalog.Version // than the chosen one
	Local          int              // index of the version that is on this machine, or -1
	Previous, Next *item            // in the folder
	Number, Of     int              // position in the folder
	OfflineErr     *pageError
	ReadErr        error // why Versions may lack those at one target
	Media          bool  // the file is a photo or a video
	PDF            bool  // the browser's viewer may show the file
	Text           string
	Extracted      bool // Text comes from a document and lacks its layout
}

// CutOff reports whether Text is only the beginning of the file.
func (fv *fileView) CutOff() bool { return strings.HasSuffix(fv.Text, cutMark) }

// file shows the versions of a file. Unless the request specifies a time, it previews the newest version that differs
// from the local file, since that is the one the user is likely to want back.
func (w *Web) file(r *http.Request) (page, error) {
	p, cat, err := w.openCatalog(r.Context(), r.Form)
	if err != nil {
		return page{}, err
	}
	all, err := cat.Versions(r.Context(), p.absolute())
	if len(all) == 0 {
		return page{}, err
	}

	b := &fileView{Versions: all, Local: localVersion(p.absolute(), all), ReadErr: err}
	var times, modified []time.Time
	for _, v := range all {
		times = append(times, v.Time)
		modified = append(modified, v.Modified())
	}
	b.Times = human.Times(times, time.Now())
	b.Modified = human.Times(modified, time.Now())

	until, err := time.Parse(time.RFC3339Nano, r.FormValue("version"))
	if err != nil {
		until = p.At
	}

	// The page's own links name a version by its exact time. Any other time selects the version of that time, or else the
	// newest. Without a time, skip the newest if this machine has it.
	chosen := slices.IndexFunc(times, until.Equal)
	if chosen < 0 && !until.IsZero() {
		chosen = cat.IndexAt(r.Context(), p.absolute(), all, until)
	}
	if chosen < 0 || chosen == len(all) {
		chosen = 0
	}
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
	b.Chosen = chosen
	b.OfflineErr = offlineError(v.Listing)
	sources := sourcesOf(cat)
	b.navigation = sources.navigate(r.Context(), p.Parent())
	b.Crumbs = sources.crumbs(p)
	b.findNeighbours(r.Context(), cat, w.folderOptions(false))
	view := page{Name: "file", Title: p.Name(), Live: b.OfflineErr != nil, Body: b}
	if b.OfflineErr != nil || v.Entry.Type != "file" {
		return view, nil
	}
	return view, b.addPreview(r.Context(), version{backupPath: p, Version: v})
}

// addPreview chooses how to preview the file version v: as a photo or video, as a PDF, or as text. For text files and
// office documents, it reads the beginning into fv.Text.
func (fv *fileView) addPreview(ctx context.Context, v version) error {
	f, kind, err := v.open(ctx)
	if err != nil {
		return err
	}

	fv.Media = f.Size() > 0 && (showable(kind) || fv.Kind() != "file")
	switch kind {
	case "application/pdf":
		fv.PDF = f.Size() <= maxDocument
		return nil
	case "application/zip":
		fv.Extracted = true
		fv.Text, err = documentText(v.Path, f)
		return err
	}

	head, err := io.ReadAll(io.LimitReader(f, maxPreview))
	fv.Text = plainText(head)
	if fv.Text != "" && f.Size() > maxPreview {
		fv.Text += cutMark
	}
	return err
}

// localVersion returns the index of the backed-up version that matches the local file in size and modification time.
// It returns -1 if none matches or the file is on a network share.
func localVersion(file string, all []catalog.Version) int {
	if config.OnShare(file) { // it may hang
		return -1
	}
	info, err := os.Lstat(file)
	return slices.IndexFunc(all, func(v catalog.Version) bool {
		return err == nil && v.MatchesFile(file, info)
	})
}

// findNeighbours sets the file's position within its folder and the previous and next files, for the navigation
// links. It leaves them unset if the folder cannot be read.
func (fv *fileView) findNeighbours(ctx context.Context, cat *catalog.Catalog, o catalog.FolderOptions) {
	folder, err := cat.Folder(ctx, fv.Parent().absolute(), fv.At, o)
	if err != nil {
		return
	}

	// The neighbours are in the same group of the view, such as the photos. Number counts from 1.
	all := slices.DeleteFunc(fv.Parent().itemsOf(folder), func(i *item) bool { return i.group() != fv.group() })
	fv.Number = 1 + slices.IndexFunc(all, func(i *item) bool { return i.Path == fv.Path })
	if fv.Number == 0 {
		return
	}

	this := all[fv.Number-1]
	fv.Absent = this.Absent
	fv.Deleted = this.Deleted
	fv.Excluded = this.Excluded
	fv.Moved = this.Moved
	fv.Of = len(all)
	if fv.Number > 1 {
		fv.Previous = all[fv.Number-2]
	}
	if fv.Number < fv.Of {
		fv.Next = all[fv.Number]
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
