package web

import (
	"io"
	"mime"
	"net/http"
	"slices"
	"strconv"

	"go.uber.org/zap"

	"coffer/internal/human"
	"coffer/upstream"
)

// download sends the selected items from the backups. A single file is sent unchanged, while a folder or several
// items are sent as a zip archive.
func (w *Web) download(rw http.ResponseWriter, r *http.Request) error {
	ctx := upstream.LongTask(r.Context())
	all, err := w.picked(ctx, r.Form)
	if err != nil {
		return err
	}

	for _, v := range all {
		// Refuse an SQLite database that is incomplete without its log, unless the log is downloaded, too.
		isLog := func(o version) bool { return o.Path == v.Path+"-wal" || o.Path == v.Path+"-journal" }
		if err := v.CheckStandalone(ctx); err != nil && !slices.ContainsFunc(all, isLog) {
			return &pageError{http.StatusConflict, human.Sentence(err.Error()), nil}
		}
	}

	v := all[0]
	defer v.Listing.Target.DiskUse().Hold()()

	// An archive of several items gets the name of their folder.
	several := len(all) > 1 || r.Form.Has("all")
	if several {
		v.backupPath = v.Parent()
	}
	if several || v.Entry.Type != "file" {
		archive, err := planZip(ctx, all)
		if err != nil {
			return err
		}
		return w.send(rw, v.Name()+".zip", "application/zip", func() error { return archive.write(ctx, rw) })
	}

	f, _, err := v.open(ctx)
	if err != nil {
		return err
	}
	return w.sendFile(rw, v.Name(), "application/octet-stream", f)
}

func (w *Web) sendFile(rw http.ResponseWriter, name, kind string, f *io.SectionReader) error {
	rw.Header().Set("Content-Length", strconv.FormatInt(f.Size(), 10))
	return w.send(rw, name, kind, func() error {
		_, err := io.Copy(rw, f)
		return err
	})
}

// send serves backup content, produced by write, as an attachment that browsers will not render as a page. It never
// returns an error; if write fails, it aborts the connection.
func (w *Web) send(rw http.ResponseWriter, name, kind string, write func() error) error {
	h := rw.Header()
	h.Set("Content-Security-Policy", sandboxCSP)
	h.Set("Content-Type", kind)
	h.Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": human.Line(name)}))
	if err := write(); err != nil {
		w.log.Info("web: a download was interrupted", zap.Error(innermostError(err)))
		panic(http.ErrAbortHandler) // otherwise, the browser does not notice that the file is incomplete
	}
	return nil
}
