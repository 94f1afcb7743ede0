package web

import (
	"archive/zip"
	"bytes"
	"compress/flate"
	"context"
	"errors"
	"io"
	"mime"
	"net/http"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/internal/human"
	"coffer/machine/history"
	"coffer/upstream/retry"
)

// fromBackup sets the headers for a file from a backup. A browser saves the file, and never shows it as a page.
func fromBackup(h http.Header, name, kind string) {
	h.Set("Content-Security-Policy", sandboxCSP)
	h.Set("Content-Type", kind)
	h.Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": human.Printable(name)}))
	h.Set("Cache-Control", "private, no-store")
}

// download sends a file, or a folder as a zip archive.
func (w *Web) download(rw http.ResponseWriter, r *http.Request) error {
	c, v, err := w.version(r)
	if err != nil {
		return err
	}
	if r.FormValue("as") == "zip" {
		return w.downloadFolder(rw, r, path.Base(c.Path), v)
	}
	f, err := w.open(retry.Long(r.Context()), v)
	if err != nil {
		return err
	}
	if err := v.Whole(r.Context()); err != nil {
		return &problem{http.StatusConflict, human.Sentence(err.Error()), ""}
	}
	return w.send(rw, r, f, v, "application/octet-stream")
}

// image sends a picture for the preview. It refuses all other files.
func (w *Web) image(rw http.ResponseWriter, r *http.Request) error {
	_, v, err := w.version(r)
	if err != nil {
		return err
	}
	f, err := w.open(retry.Long(r.Context()), v)
	if err != nil {
		return err
	}
	head := make([]byte, 32)
	n, _ := io.ReadFull(f, head) // a short file has no known type
	kind := imageType(head[:n])
	if kind == "" || v.Entry.Size > maxImage {
		return &problem{http.StatusUnsupportedMediaType, "There is no preview of this file.", ""}
	}
	return w.send(rw, r, f, v, kind)
}

func (w *Web) send(rw http.ResponseWriter, r *http.Request, f io.ReadSeeker, v history.Version, kind string) error {
	fromBackup(rw.Header(), v.Entry.Name, kind)
	content := &watched{ReadSeeker: f}
	http.ServeContent(rw, r, "", v.Entry.ModTime, content)
	if content.err != nil {
		w.log.Warn("web: a download broke off", zap.NamedError("error", withoutName(content.err)))
		panic(http.ErrAbortHandler) // otherwise, the browser does not notice that the file is incomplete
	}
	return nil
}

// watched remembers why reading a file failed, which http.ServeContent does not report.
type watched struct {
	io.ReadSeeker
	err error
}

func (f *watched) Read(p []byte) (int, error) {
	n, err := f.ReadSeeker.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		f.err = err
	}
	return n, err
}

// downloadFolder sends a zip archive while it reads the files. If reading fails, it closes the connection.
func (w *Web) downloadFolder(rw http.ResponseWriter, r *http.Request, name string, v history.Version) error {
	if err := w.away(v.In); err != nil {
		return err
	}
	if name == "/" || name == "~" {
		name = "backup"
	}
	fromBackup(rw.Header(), name+".zip", "application/zip")
	if r.Method == http.MethodHead {
		return nil
	}
	if err := writeZip(retry.Long(r.Context()), rw, v); err != nil {
		if r.Context().Err() == nil {
			w.log.Warn("web: a download broke off", zap.NamedError("error", withoutName(err)))
		}
		panic(http.ErrAbortHandler)
	}
	return nil
}

func writeZip(ctx context.Context, out io.Writer, v history.Version) error {
	z := zip.NewWriter(out)
	z.RegisterCompressor(zip.Deflate, func(w io.Writer) (io.WriteCloser, error) { return flate.NewWriter(w, flate.BestSpeed) })
	err := v.Repo().Walk(ctx, v.Backup, v.Inside, func(p string, e backup.Entry) error {
		name := strings.TrimPrefix(strings.TrimPrefix(p, strings.TrimSuffix(v.Inside, "/")), "/")
		if name == "" || e.Missing || e.Type != "file" && e.Type != "symlink" && !e.Dir() {
			return nil
		}
		h := &zip.FileHeader{Name: strings.ReplaceAll(strings.ToValidUTF8(name, "\uFFFD"), `\`, "_"), Modified: e.ModTime, Method: zip.Deflate}
		h.SetMode(0o644)
		if e.Dir() {
			h.Name, h.Method = h.Name+"/", zip.Store
			h.SetMode(0o755 | 1<<31) // fs.ModeDir
		}
		f, err := z.CreateHeader(h)
		if err != nil || e.Dir() {
			return err
		}
		if e.Type == "symlink" {
			_, err = io.WriteString(f, e.Target)
			return err
		}
		content, err := v.Repo().ReadFile(ctx, v.Backup, p)
		if err != nil {
			return err
		}
		_, err = io.CopyN(f, content, e.Size)
		return err
	})
	if err != nil {
		return err
	}
	return z.Close()
}

// imageType returns the type of a picture that browsers show safely, or "" for other files.
func imageType(head []byte) string {
	kind := http.DetectContentType(head)
	if slices.Contains([]string{"image/jpeg", "image/png", "image/gif", "image/webp"}, kind) {
		return kind
	}
	return ""
}

// plainText returns the text of a file, or "" if the file contains something else.
func plainText(b []byte) string {
	for len(b) > 0 { // the end may be a part of a character
		if r, size := utf8.DecodeLastRune(b); r != utf8.RuneError || size > 1 {
			break
		}
		b = b[:len(b)-1]
	}
	if !utf8.Valid(b) || bytes.IndexByte(b, 0) >= 0 {
		return ""
	}
	return human.Printable(strings.ReplaceAll(string(b), "\r", ""))
}
