package web

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer"
	"coffer/app"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine/history"
)

//go:embed templates assets
var files embed.FS

// page is a view to be rendered inside the shared frame.
type page struct {
	Name    string // of the template
	Title   string
	Problem *pageError // message above the view
	Live    bool       // the script keeps the view up to date
	Body    any        // for the template
}

// section is an entry of the navigation. It is selected for the addresses that begin with one of its paths.
type section struct {
	Name, Icon string
	Paths      []string
}

var sections = []section{
	{"Overview", "home", []string{"/"}},
	{"Restore", "restore", []string{"/restore"}},
	{"Rewind", "rewind", []string{"/rewind"}},
	{"Settings", "settings", []string{"/settings", "/folders"}},
	{"Activity", "activity", []string{"/activity"}},
	{"Help", "help", []string{"/help"}},
}

// help shows the help page, which is built in so that it works offline and matches this version.
func help(*http.Request) (page, error) {
	return page{Name: "help", Title: "Help", Body: coffer.Address}, nil
}

// Has reports whether the page at the given URL belongs to this navigation section, judging by the first path
// element.
func (s section) Has(view *url.URL) bool {
	first, _, _ := strings.Cut(view.Path[1:], "/")
	return slices.Contains(s.Paths, "/"+first)
}

// messages are the confirmation banners shown after a redirect, keyed by the "done" query parameter.
var messages = map[string]string{
	"saved":     "Your settings are saved.",
	"folder":    "The folder will be backed up from now on.",
	"stopped":   "The folder is no longer backed up. Its backups are kept.",
	"ejected":   "You can unplug the disk.",
	"told":      "A test message was sent.",
	"undone":    "The restore was undone.",
	"dismissed": "The alert was dismissed.",
}

// frame is the template around all views.
var frame = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("frame.html").Funcs(template.FuncMap{
		"icon": icon, "link": link, "home": home, "join": human.And, "version": coffer.Version,
		"tone": toneClass, "anyIcon": anyIcon, "rewind": rewindLink, "number": number, "next": func(i int) int { return i + 1 },

		// render replaces these three.
		"root":   func() string { return "" },
		"button": asCommand,
		"flow":   func(string, ...string) *button { return nil },

		"size": human.Size, "show": human.Printable, "count": human.Count[int],
		"ago":  func(t time.Time) string { return human.Ago(t, time.Now()) },
		"when": func(t time.Time) string { return human.When(t, time.Now()) },
	}).ParseFS(files, "templates/frame.html"))
})

// home formats a path for display, replacing "~" with "Home".
func home(path string) string {
	if path == "~" || strings.HasPrefix(path, "~/") {
		path = "Home" + path[1:]
	}
	return human.Printable(path)
}

// link makes a URL from a path and pairs of names and values. A value is a string or a time. It leaves out empty
// strings and zero times.
func link(to string, pairs ...any) string {
	q := make(url.Values)
	for i := 0; i+1 < len(pairs); i += 2 {
		name := fmt.Sprint(pairs[i])
		if t, ok := pairs[i+1].(time.Time); ok && !t.IsZero() {
			q.Set(name, t.Format(time.RFC3339Nano))
		} else if text, _ := pairs[i+1].(string); text != "" {
			q.Set(name, text)
		}
	}
	return strings.TrimSuffix(to+"?"+q.Encode(), "?")
}

// framed is the data for the frame template.
type framed struct {
	Page     page
	URL      *url.URL
	Sections []section
	Host     string
	Done     string // see messages
	Waiting  bool   // a flow waits for the user
	Rewind   bool   // a rewind is running, and another view shows its progress
	Process  string // see access

	// These are nil when no action can be started.
	button func(action.Action) button
	flow   func(name string, args ...string) *button
}

// render sends the page p inside the shared layout, which adds the navigation and status banners.
func (w *Web) render(rw http.ResponseWriter, r *http.Request, status int, p page) {
	run := w.rewinder.last()
	w.access.render(rw, status, "frame.html", framed{
		Page:     p,
		URL:      r.URL,
		Sections: w.sections(),
		Host:     w.config.Machine().Settings.Host,
		Done:     messages[r.URL.Query().Get("done")],
		Waiting:  w.wizard.waiting(),
		Rewind:   run != nil && run.Running && p.Name != "rewound",
		button:   w.buttonFor,
		flow:     w.flowNamed,
	})
}

// render sends an HTML page using the named layout template, such as "frame.html". It buffers the output, so that an
// error never produces a partial page.
func (a *access) render(rw http.ResponseWriter, status int, name string, f framed) {
	f.Process = a.process
	funcs := template.FuncMap{"root": func() string { return a.root }}
	if f.button != nil {
		funcs["button"] = f.button
	}
	if f.flow != nil {
		funcs["flow"] = f.flow
	}

	var b bytes.Buffer
	t, err := template.Must(frame().Clone()).Funcs(funcs).ParseFS(files, "templates/"+f.Page.Name+".html")
	if err == nil {
		err = t.ExecuteTemplate(&b, name, f)
	}
	if err != nil {
		a.log.Error("web: template", zap.String("view", f.Page.Name), zap.Error(err))
		http.Error(rw, "this page could not be rendered", http.StatusInternalServerError)
		return
	}

	rw.Header().Set("Content-Type", "text/html; charset=utf-8")
	rw.WriteHeader(status)

	// This fails only if the browser has disconnected.
	_, _ = rw.Write(b.Bytes())
}

// pageError is an error whose text is shown to the user verbatim.
type pageError struct {
	status int
	Text   string
	Hint   advice.Hint
}

func (p *pageError) Error() string { return p.Text }

var errNoPage = &pageError{http.StatusNotFound, "There is no such page.", nil}

// explain turns an error into a text for the user.
func explain(err error) *pageError {
	var known *pageError
	switch {
	case errors.As(err, &known):
		return known
	case errors.Is(err, disk.ErrNotMounted):
		return &pageError{
			status: http.StatusServiceUnavailable,
			Text:   "This version is on a disk that is not plugged in.",
			Hint:   advice.Say("Plug it in; this page will update automatically.").Say(report.StayUnplugged),
		}
	case errors.As(err, new(app.UsageError)):
		return &pageError{http.StatusBadRequest, human.Sentence(err.Error()), errhint.Of(err)}
	case len(errhint.Of(err)) > 0:
		return &pageError{http.StatusBadGateway, human.Sentence(err.Error()), errhint.Of(err)}
	case errors.Is(err, report.ErrVersion):
		return &pageError{http.StatusUnprocessableEntity, "This backup was made by a newer coffer.", report.UpdateHint}
	case errors.Is(err, report.ErrNeverSaved):
		return &pageError{
			status: http.StatusNotFound,
			Text:   "This file or folder was never saved, because no backup could read it or had room for it.",
			Hint:   advice.Say("Make it readable so that the next backup can save it."),
		}
	case errors.Is(err, report.ErrNotExist), errors.Is(err, snapshot.ErrNoPath),
		errors.Is(err, history.ErrNotBackedUp), errors.Is(err, daemon.ErrUnknown):
		return &pageError{http.StatusNotFound, "There is no such file, folder or backup.", nil}
	case errors.Is(err, report.ErrCorrupt):
		return &pageError{
			status: http.StatusUnprocessableEntity,
			Text:   "This part of the backup is damaged.",
			Hint:   advice.Do("Try an earlier version, or repair the backups", action.Repair),
		}
	case errors.Is(err, context.DeadlineExceeded):
		return &pageError{http.StatusGatewayTimeout, "The target did not respond in time.",
			advice.Say("Try again in a minute.")}
	}
	return &pageError{http.StatusBadGateway, human.Sentence(err.Error()), nil}
}

// fail responds with a page that explains err and what to do about it.
func (w *Web) fail(rw http.ResponseWriter, r *http.Request, err error) {
	if r.Context().Err() != nil {
		return // the browser has closed the request
	}

	p := explain(err)
	w.log.Info("web: request failed", zap.Int("status", p.status), zap.Error(withoutName(err)))

	// Only views may be retried automatically, never a restore or a download.
	isView := r.Method == http.MethodGet && r.URL.Path != "/restore/download"
	waits := p.status == http.StatusServiceUnavailable && isView
	w.render(rw, r, p.status, page{Name: "problem", Title: "Problem", Live: waits, Body: p})
}

// withoutName returns the innermost error that err wraps. It is used for logging, because the outer errors may
// contain the names of the user's files.
func withoutName(err error) error {
	for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
		err = next
	}
	return err
}

// icons holds SVG line drawings on a 24x24 grid.
var icons = map[string]template.HTML{
	"home":     `<path d="M3 11.5 12 4l9 7.5M5.5 9.5V20h13V9.5M10 20v-6h4v6"/>`,
	"restore":  `<path d="M4 5v5h5M4.500 10a8 8 0 1 1-.6 4.500M12 8.500V13l3 2"/>`,
	"rewind":   `<path d="M11.500 6.500 4 12l7.500 5.500zM20 6.500 12.500 12l7.500 5.500z"/>`,
	"trash":    `<path d="M4.500 7h15M9.500 7V4.500h5V7M6.500 7l1 12.500h9l1-12.500"/>`,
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
	"photo":    `<rect x="3.500" y="4.500" width="17" height="15" rx="2"/><path d="m4 17 5-5 4 4 2.500-2.500L20 18M15.500 9v.1"/>`,
	"film":     `<rect x="3.500" y="4.500" width="17" height="15" rx="2"/><path d="m10 9 5 3-5 3z"/>`,
	"disk":     `<rect x="4" y="4" width="16" height="16" rx="2.500"/><path d="M4 14.500h16M16.500 17.300v.1"/>`,
	"cloud":    `<path d="M7 18.500a4.500 4.500 0 0 1-.4-9A6 6 0 0 1 18 11a3.800 3.800 0 0 1-.5 7.500z"/>`,
	"shield":   `<path d="M12 3.500 5 6v5.500c0 4.200 2.800 7.400 7 9 4.200-1.600 7-4.800 7-9V6zM9 12l2.200 2.200L15.200 10"/>`,
	"print":    `<path d="M7 9V4h10v5M7 17H4V9h16v8h-3M7 14h10v6H7z"/>`,
	"pen":      `<path d="m4 20 1-4.500L16.500 4 20 7.500 8.500 19zM14 6.500l3.500 3.500"/>`,
	"server":   `<path d="M4 4.500h16v6H4zM4 13.500h16v6H4zM7.500 7.500v.1M7.500 16.500v.1"/>`,
	"people":   `<circle cx="9" cy="8.500" r="3"/><path d="M3.500 19a5.500 5.500 0 0 1 11 0M15.500 5.700a3 3 0 0 1 0 5.600M17.500 14.300a5.500 5.500 0 0 1 3 4.700"/>`,
	"key":      `<circle cx="8" cy="15.500" r="4"/><path d="m11 12.500 8.500-8.500M16 7.500l3 3"/>`,
	"card":     `<rect x="3" y="6" width="18" height="12" rx="2"/><path d="M7 11h10M7 14.500h5"/>`,
	"computer": `<path d="M5 5.500h14V16H5zM2.500 19h19"/>`,
	"help":     `<circle cx="12" cy="12" r="8.500"/><path d="M9.500 9.800a2.500 2.500 0 1 1 3.700 2.200c-.8.400-1.200.900-1.200 1.600M12 16.500v.1"/>`,
	"dot":      `<circle cx="12" cy="12" r="3.500"/>`,
	"close":    `<path d="M6 6l12 12M18 6 6 18"/>`,
	"search":   `<circle cx="11" cy="11" r="6.500"/><path d="m16 16 4.500 4.500"/>`,
	"back":     `<path d="m14.500 5-7 7 7 7"/>`,
	"forward":  `<path d="m9.500 5 7 7-7 7"/>`,
}

// icon renders the named icon, hidden from screen readers because it always accompanies text.
func icon(name string) (template.HTML, error) {
	// A RAW photo has the icon of a photo.
	body, ok := icons[strings.Replace(name, "raw", "photo", 1)]
	if !ok {
		return "", fmt.Errorf("no icon %q", name)
	}
	return `<svg class="icon" viewBox="0 0 24 24" aria-hidden="true" focusable="false">` + body + `</svg>`, nil
}

// anyIcon is like icon but falls back to a neutral one if a flow asks for an unknown name.
func anyIcon(name string) (template.HTML, error) {
	if _, known := icons[name]; !known {
		name = "dot"
	}
	return icon(name)
}
