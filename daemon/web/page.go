package web

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/daemon"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/machine/history"
	"coffer/upstream"
)

//go:embed templates assets
var files embed.FS

// page is what the frame of every view shows.
type page struct {
	Title   string
	View    string // selected in the navigation; "": the user is not signed in
	Problem string // message above the view: what is wrong
	Done    string // message above the view: what was done
	Live    bool   // the script keeps the view up to date
	Host    string
	Body    any
}

// view is an entry of the navigation.
type view struct{ URL, Name, Icon string }

var navigation = []view{{"/", "Overview", "home"}, {"/restore", "Restore", "restore"}, {"/settings", "Settings", "settings"}, {"/activity", "Activity", "activity"}}

var templates = loadTemplates()

// loadTemplates parses each view together with the frame.
func loadTemplates() map[string]*template.Template {
	funcs := template.FuncMap{
		"hint": splitHint, "icon": icon, "nav": func() []view { return navigation }, "link": link,
		"size": human.Size, "show": human.Printable, "count": human.Count[int],
		"ago":  func(t time.Time) string { return human.Ago(t, time.Now()) },
		"when": func(t time.Time) string { return human.When(t, time.Now()) },
		"iso":  func(t time.Time) string { return t.Format(time.RFC3339Nano) },
	}
	frame := template.Must(template.New("frame.html").Funcs(funcs).ParseFS(files, "templates/frame.html"))
	all := make(map[string]*template.Template)
	views, _ := fs.Glob(files, "templates/*.html") // it fails only for a wrong pattern
	for _, file := range views {
		all[strings.TrimSuffix(path.Base(file), ".html")] = template.Must(template.Must(frame.Clone()).ParseFS(files, file))
	}
	return all
}

// hint says what to do. Command is what to type in a terminal.
type hint struct{ Text, Command string }

// splitHint separates the command from a hint such as "Resume: coffer pause off".
func splitHint(s string) hint {
	text, command, found := strings.Cut(s, ": ")
	program, _, _ := strings.Cut(command, " ")
	if found && slices.Contains([]string{"coffer", "sudo", "udisksctl"}, program) {
		return hint{text + ":", command}
	}
	return hint{Text: s}
}

// link makes a URL from a path and pairs of names and values.
func link(to string, pairs ...any) (string, error) {
	q := make(url.Values)
	for i := 0; i+1 < len(pairs); i += 2 {
		value := fmt.Sprint(pairs[i+1])
		if t, ok := pairs[i+1].(time.Time); ok {
			if value = ""; !t.IsZero() {
				value = t.Format(time.RFC3339Nano)
			}
		}
		if value != "" {
			q.Set(fmt.Sprint(pairs[i]), value)
		}
	}
	if len(q) == 0 {
		return to, nil
	}
	return to + "?" + q.Encode(), nil
}

// render sends a view. It sends nothing before the view is complete, so that an error leaves no incomplete page.
func (w *Web) render(rw http.ResponseWriter, status int, name string, p page) {
	p.Host = w.c.Service.Status().Host
	var b bytes.Buffer
	if err := templates[name].Execute(&b, p); err != nil {
		w.log.Error("web: template", zap.String("view", name), zap.Error(err))
		http.Error(rw, "this page could not be made", http.StatusInternalServerError)
		return
	}
	rw.Header().Set("Content-Type", "text/html; charset=utf-8")
	rw.WriteHeader(status)
	_, _ = rw.Write(b.Bytes()) // a browser that left needs no page
}

// problem is an error whose text the page shows unchanged.
type problem struct {
	status int
	text   string
	hint   string
}

func (p *problem) Error() string { return p.text }

// explain turns an error into a text for the user.
func (w *Web) explain(err error) *problem {
	var known *problem
	switch {
	case errors.As(err, &known):
		return known
	case errors.Is(err, disk.ErrAway):
		return &problem{http.StatusServiceUnavailable, "This version is on a disk that is not plugged in.", "Plug it in; the page continues by itself."}
	case upstream.Hint(err) != "":
		return &problem{http.StatusBadGateway, human.Sentence(err.Error()), upstream.Hint(err)}
	case errors.Is(err, backup.ErrNeverSaved):
		return &problem{http.StatusNotFound, "This file or folder was never saved, because no backup could read it.", "Make it readable. The next backup then saves it."}
	case errors.Is(err, backup.ErrNotExist), errors.Is(err, history.ErrNotBackedUp), errors.Is(err, daemon.ErrUnknown):
		return &problem{http.StatusNotFound, "There is no such file, folder or backup.", ""}
	case errors.Is(err, backup.ErrCorrupt):
		return &problem{http.StatusUnprocessableEntity, "This part of the backup is damaged.", "Try an earlier version, or run: coffer check --repair"}
	case errors.Is(err, context.DeadlineExceeded):
		return &problem{http.StatusGatewayTimeout, "The target did not answer in time.", "Try again in a minute."}
	}
	return &problem{http.StatusBadGateway, human.Sentence(err.Error()), ""}
}

// fail answers with a page that says what is wrong and what to do.
func (w *Web) fail(rw http.ResponseWriter, r *http.Request, err error) {
	if r.Context().Err() != nil {
		return // the browser has closed the request
	}
	p := w.explain(err)
	w.log.Info("web: request failed", zap.Int("status", p.status), zap.Error(withoutName(err)))
	w.render(rw, p.status, "problem", page{Title: "Problem", View: "problem", Live: p.status == http.StatusServiceUnavailable, Body: map[string]string{"Text": p.text, "Hint": p.hint}})
}

// withoutName returns the innermost error for the log. The outer errors may contain names of the user's files.
func withoutName(err error) error {
	for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
		err = next
	}
	return err
}

// icons are drawn with lines in a square of 24 by 24.
var icons = map[string]template.HTML{
	"home":     `<path d="M3 11.5 12 4l9 7.5M5.5 9.5V20h13V9.5M10 20v-6h4v6"/>`,
	"restore":  `<path d="M4 5v5h5M4.500 10a8 8 0 1 1-.6 4.500M12 8.500V13l3 2"/>`,
	"settings": `<path d="M4 7h9M17 7h3M4 17h3M11 17h9"/><circle cx="15" cy="7" r="2"/><circle cx="9" cy="17" r="2"/>`,
	"activity": `<path d="M3 12h4l3-7 4 14 3-7h4"/>`,
	"ok":       `<path d="M5 12.500 10 17.500 19 7"/>`,
	"busy":     `<path d="M20 12a8 8 0 1 1-2.400-5.700M20 3.500v4h-4"/>`,
	"waiting":  `<circle cx="12" cy="12" r="8"/><path d="M12 8v4.500l3 1.500"/>`,
	"paused":   `<path d="M9 6v12M15 6v12"/>`,
	"problem":  `<path d="M12 5.500v8M12 18v.1"/>`,
	"locked":   `<rect x="5" y="11" width="14" height="9" rx="2"/><path d="M8 11V8a4 4 0 0 1 8 0v3"/>`,
	"empty":    `<path d="M12 5v14M5 12h14"/>`,
	"folder":   `<path d="M3 6.500h6l2 2.500h10v10.500H3z"/>`,
	"file":     `<path d="M6 3.500h8l4 4V20.500H6zM14 3.500v4h4"/>`,
	"disk":     `<rect x="4" y="4" width="16" height="16" rx="2.500"/><path d="M4 14.500h16M16.500 17.300v.1"/>`,
	"cloud":    `<path d="M7 18.500a4.500 4.500 0 0 1-.4-9A6 6 0 0 1 18 11a3.800 3.800 0 0 1-.5 7.500z"/>`,
	"search":   `<circle cx="11" cy="11" r="6.500"/><path d="m16 16 4.500 4.500"/>`,
	"back":     `<path d="m14.500 5-7 7 7 7"/>`,
	"forward":  `<path d="m9.500 5 7 7-7 7"/>`,
}

// icon draws an icon next to a text, so it is hidden from screen readers.
func icon(name string) (template.HTML, error) {
	body, ok := icons[name]
	if !ok {
		return "", fmt.Errorf("no icon %q", name)
	}
	return `<svg class="icon" viewBox="0 0 24 24" aria-hidden="true" focusable="false">` + body + `</svg>`, nil
}
