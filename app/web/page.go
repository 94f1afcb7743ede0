package web

import (
	"bytes"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer"
	"coffer/app/sources"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine/catalog"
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
	Minor      bool // it is listed at the bottom of the sidebar
}

var sections = []section{
	{Name: "Overview", Icon: "home", Paths: []string{"/"}},
	{Name: "Files", Icon: "folder", Paths: []string{"/files"}},
	{Name: "Buckets", Icon: "bucket", Paths: []string{"/buckets"}},
	{Name: "Password", Icon: "locked", Paths: []string{"/password"}},
	{Name: "Settings", Icon: "settings", Paths: []string{"/settings", "/folders"}},
	{Name: "Activity", Icon: "activity", Paths: []string{"/activity"}, Minor: true},
	{Name: "Help", Icon: "help", Paths: []string{"/help"}, Minor: true},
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

// banners are the confirmation banners shown after a redirect, keyed by the "done" query parameter.
var banners = map[string]string{
	"saved":     "Your settings are saved.",
	"folder":    "The folder will be backed up from now on.",
	"stopped":   "The folder is no longer backed up. Its backups are kept.",
	"ejected":   "You can unplug the disk.",
	"phone":     "Alerts now also go to your phone. A test message was sent.",
	"told":      "A test message was sent.",
	"dismissed": "The alert was dismissed.",
	"revoked":   "The access key no longer works.",
	"released":  "The reminder was dismissed.",
}

// frame is the template around all views.
var frame = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("frame.html").Funcs(template.FuncMap{
		"icon": icon, "link": link, "home": displayPath, "name": displayName, "join": human.And, "version": coffer.Version,
		"tone": toneClass, "anyIcon": anyIcon, "rewind": rewindLink, "number": number, "next": func(i int) int { return i + 1 },
		"lost": lostItem, "shape": shape, "shorten": shorten, "unreadHint": sources.UnreadableHint,

		"labelled": labelled, "plain": plainWords, "capital": capitalize, "place": newTargetView, "iconFor": fileIcon, "photo": photoLink,
		"local": linkToLocal, "folder": filepath.Dir, "day": func(t time.Time) string { return human.Day(t, time.Now()) },

		"explain": explain, "dismissal": dismissLink,

		// render replaces these four.
		"once":   func() template.HTML { return "" },
		"root":   func() string { return "" },
		"button": asCommand,
		"flow":   func(string, ...string) *button { return nil },

		"size": human.Size, "show": human.Printable, "count": count,
		"ago":  func(t time.Time) string { return human.Ago(t, time.Now()) },
		"when": func(t time.Time) string { return human.When(t, time.Now()) },
	}).ParseFS(files, "templates/frame.html", "templates/browser.html", "templates/parts.html"))
})

// count is [human.Count] for templates, which cannot convert between the types of integers.
func count(n any, one string) string { return human.Count(reflect.ValueOf(n).Int(), one) }

// shorten cuts text to the given number of characters, for a picture, in which it cannot wrap.
func shorten(text string, limit int) string {
	if all := []rune(text); len(all) > limit {
		return string(all[:limit-1]) + "…"
	}
	return text
}

// homeName is what the web UI calls the home folder.
const homeName = "Home"

// displayPath formats a path for display. A path below the home folder starts with the name of its folder, as in
// "Pictures/Garden".
func displayPath(path string) string {
	if filepath.IsAbs(path) {
		path = config.FolderName(path)
	}
	if path == "~" {
		return homeName
	}
	return human.Line(strings.TrimPrefix(catalog.ReadablePath(path), "~/"))
}

// terminalWords matches what [plainWords] replaces: the "~" or "~/" with which a path begins. It also matches quoted text,
// so that nothing inside it matches.
var terminalWords = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|(?:^|\s)~(?:/|\B)`)

// plainWords makes a sentence that the web UI shares with the CLI printable, and names its folders as [displayPath] does.
// Quoted text stays as it is, because it may be a command that the user is asked to approve.
func plainWords(text string) string {
	words := strings.NewReplacer("~/", "", "~", homeName)
	return terminalWords.ReplaceAllStringFunc(human.Printable(text), func(found string) string {
		if strings.HasPrefix(found, `"`) {
			return found
		}
		return words.Replace(found)
	})
}

// displayName returns the name of a file or folder without the folders above it, such as "Pictures".
func displayName(path string) string {
	if path = displayPath(path); filepath.Dir(path) == path { // a root has no other name
		return path
	}
	return filepath.Base(path)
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

// linkToLocal returns the address of the view for a path on this machine.
func linkToLocal(view, path string) string {
	if filepath.IsAbs(path) {
		path = filepath.ToSlash(config.FolderName(path))
	}
	return link(view, "path", path)
}

// frameData is the data for the frame template.
type frameData struct {
	Page     page
	URL      *url.URL
	Sections []section
	Status   *sidebarStatus // nil if no backups run here
	Host     string
	Done     string // see messages
	Waiting  bool   // a flow waits for the user
	Restore  bool   // a restore is running, and another view shows its progress
	Process  string // see access

	once template.HTML // see [submissions]

	// These are nil when no action can be started.
	button func(action.Action) button
	flow   func(name string, args ...string) *button
}

// sidebarStatus is the status in a few words, which the sidebar shows on every page.
type sidebarStatus struct {
	Icon, Tone   string
	Text, Detail string
	Problems     int // errors and warnings
}

func (w *Web) sidebarStatus() *sidebarStatus {
	if w.isReadOnly() {
		return nil
	}

	st := w.config.Status()
	p := &sidebarStatus{Icon: st.Headline.State}
	for _, x := range st.Problems {
		if x.Severity <= problem.Warning && x.Kind != problem.MassDeletion { // a deletion needs no answer
			p.Problems++
		}
	}

	switch state := st.Headline.State; state {
	case "problem":
		p.Icon = "problem"
		p.Tone = "bad"
		p.Text = "Needs you now"
	case "ok":
		p.Icon = "good"
		p.Tone = "ok"
		p.Text = "All backed up"
		p.Detail, _, _ = strings.Cut(st.Headline.Detail, ";")
	default:
		p.Text = map[string]string{
			"busy": "Backing up", "paused": "Paused", "waiting": "Waiting to back up", "empty": "Nothing backed up",
		}[state]
	}
	return p
}

// render sends the page p inside the shared layout, which adds the navigation and status banners.
func (w *Web) render(rw http.ResponseWriter, r *http.Request, status int, p page) {
	run := w.restorer.last()
	w.access.render(rw, status, "frame.html", frameData{
		Page:     p,
		URL:      r.URL,
		Sections: w.sections(r.URL),
		Status:   w.sidebarStatus(),
		Host:     w.config.Machine().Settings.Host,
		Done:     banners[r.URL.Query().Get("done")],
		Waiting:  w.wizard.waiting() && p.Name != "busy",
		Restore:  run != nil && run.Running && p.Name != "result",
		once:     w.submissions.field(),
		button:   w.buttonFor,
		flow:     w.flowNamed,
	})
}

// render sends an HTML page using the named layout template, such as "frame.html". It buffers the output, so that an
// error never produces a partial page.
func (a *access) render(rw http.ResponseWriter, status int, name string, f frameData) {
	f.Process = a.processSecret
	funcs := template.FuncMap{"root": func() string { return a.root }, "once": func() template.HTML { return f.once }}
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
