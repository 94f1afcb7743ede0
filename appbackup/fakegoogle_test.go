package appbackup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"mime"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// fakeGoogle imitates the part of the Drive API that [GoogleDrive] uses, following Google's reference. It keeps the files
// in a cloud, which supplies the duplicate names, the stale listings, the quota and the outages. It rejects requests
// that the reference does not allow, and returns only the fields that a request asks for. It also accepts
// the forms of these requests that Google's own client for Go sends.
type fakeGoogle struct {
	files *cloud

	pageSize  int // the most files in a page of a listing
	perSecond int // requests before the rate limit applies; 0: no limit
	cutAfter  int // bytes after which the connection of each upload request breaks; 0: never

	// intercept may answer a request instead, and then returns true. It may be nil.
	intercept func(http.ResponseWriter, *http.Request) bool

	mu       sync.Mutex
	tokens   map[string]time.Time // when each token expires
	sessions map[string]*uploadSession
	pages    map[string][]Object // the rest of a listing, by page token
	second   time.Time
	inSecond int // requests in this second
	limited  int // requests that the rate limit has refused
	received int // bytes of resumable uploads
}

type uploadSession struct {
	name   string
	fields selection
	size   int // -1 until the client has told it
	data   []byte
	id     string // of the file, once it is complete
}

func newFakeGoogle(files *cloud) *fakeGoogle {
	return &fakeGoogle{
		files:    files,
		pageSize: 1000,
		tokens:   make(map[string]time.Time),
		sessions: make(map[string]*uploadSession),
		pages:    make(map[string][]Object),
	}
}

// token is a TokenFunc. Like Google's, a token lasts an hour.
func (g *fakeGoogle) token(context.Context, string) (string, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	token := "secret-" + rand.Text()
	g.tokens[token] = time.Now().Add(time.Hour)
	return token, nil
}

// drive returns an adapter that reaches g without sockets, which would stop a fake clock.
func (g *fakeGoogle) drive() *googleDrive {
	d := GoogleDrive(g.token).(*googleDrive)
	d.client.Transport = g
	return d
}

func (g *fakeGoogle) RoundTrip(r *http.Request) (response *http.Response, err error) {
	if r.URL.Scheme != "https" || r.URL.Host != "www.googleapis.com" {
		return nil, fmt.Errorf("%s is not Google", r.URL.Host)
	}
	defer func() {
		if broken := recover(); broken == http.ErrAbortHandler {
			err = errNoNetwork
		} else if broken != nil {
			panic(broken)
		}
	}()

	r = r.Clone(r.Context())
	if r.Body == nil {
		r.Body = http.NoBody
	}
	recorder := httptest.NewRecorder()
	g.ServeHTTP(recorder, r)
	return recorder.Result(), nil
}

func (g *fakeGoogle) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.intercept != nil && g.intercept(w, r) {
		return
	}
	if token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); !g.tokens[token].After(time.Now()) {
		writeGoogleError(w, http.StatusUnauthorized, "authError")
		return
	}
	if g.limitRate(w) {
		return
	}

	for name := range r.URL.Query() {
		if !slices.Contains(googleParameters, name) {
			writeGoogleError(w, http.StatusBadRequest, "invalidParameter")
			return
		}
	}

	id, ofFile := strings.CutPrefix(r.URL.Path, "/drive/v3/files/")
	switch route := r.Method + " " + r.URL.Path; {
	case r.URL.Query().Has("upload_id") && (r.Method == http.MethodPut || r.Method == http.MethodPost):
		g.continueSession(w, r)
	case route == "POST /upload/drive/v3/files" && r.URL.Query().Get("uploadType") == "multipart":
		g.create(w, r)
	case route == "POST /upload/drive/v3/files" && r.URL.Query().Get("uploadType") == "resumable":
		g.startSession(w, r)
	case route == "GET /drive/v3/files":
		g.list(w, r)
	case route == "GET /drive/v3/about":
		g.about(w, r)
	case ofFile && r.Method == http.MethodGet && r.URL.Query().Get("alt") == "media":
		g.download(w, r, id)
	case ofFile && r.Method == http.MethodDelete:
		if succeeded(w, g.files.Delete(r.Context(), id)) {
			w.WriteHeader(http.StatusNoContent)
		}
	default:
		writeGoogleError(w, http.StatusBadRequest, "badRequest")
	}
}

// googleParameters lists the query parameters that the imitation understands.
var googleParameters = []string{"alt", "fields", "pageSize", "pageToken", "prettyPrint", "spaces", "uploadType", "upload_id"}

// limitRate refuses a request above the limit, in each of the ways that Google has.
func (g *fakeGoogle) limitRate(w http.ResponseWriter) (refused bool) {
	if now := time.Now().Truncate(time.Second); !now.Equal(g.second) {
		g.second = now
		g.inSecond = 0
	}
	g.inSecond++
	if g.perSecond == 0 || g.inSecond <= g.perSecond {
		return false
	}

	g.limited++
	switch g.limited % 3 {
	case 0:
		writeGoogleError(w, http.StatusForbidden, "userRateLimitExceeded")
	case 1:
		writeGoogleError(w, http.StatusForbidden, "rateLimitExceeded")
	default:
		writeGoogleError(w, http.StatusTooManyRequests, "rateLimitExceeded")
	}
	return true
}

type object = map[string]any

func writeJSON(w http.ResponseWriter, status int, body object) {
	w.Header().Set("Content-Type", "application/json; charset=UTF-8")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body)
}

func writeGoogleError(w http.ResponseWriter, status int, reason string) {
	details := []object{{"domain": "global", "reason": reason, "message": "refused"}}
	writeJSON(w, status, object{"error": object{"code": status, "message": "refused", "errors": details}})
}

// succeeded reports whether err from the cloud is nil. Otherwise it answers the request, or breaks the connection.
func succeeded(w http.ResponseWriter, err error) bool {
	switch {
	case err == nil:
		return true
	case errors.Is(err, errResponseLost):
		panic(http.ErrAbortHandler)
	case errors.Is(err, ErrFull):
		writeGoogleError(w, http.StatusForbidden, "storageQuotaExceeded")
	case errors.Is(err, fs.ErrNotExist):
		writeGoogleError(w, http.StatusNotFound, "notFound")
	default:
		writeGoogleError(w, http.StatusServiceUnavailable, "backendError")
	}
	return false
}

// selection lists fields by their paths, such as "files/id".
type selection []string

// The fields that the imitation knows, and the default ones of a file.
const (
	fileFields    = "kind,id,name,mimeType,size,createdTime"
	defaultFields = "kind,id,name,mimeType"
	pageFields    = "kind,nextPageToken,incompleteSearch"
)

// parseFields expands the parameter "fields", in which "a(b,c)" means "a/b,a/c". It supports one level of parentheses.
func parseFields(text string) selection {
	text = strings.ReplaceAll(text, " ", "")
	text = fieldGroup.ReplaceAllStringFunc(text, func(group string) string {
		parent, children, _ := strings.Cut(strings.TrimSuffix(group, ")"), "(")
		return parent + "/" + strings.ReplaceAll(children, ",", ","+parent+"/")
	})
	return strings.Split(text, ",")
}

var fieldGroup = regexp.MustCompile(`\w+\([^()]*\)`)

func (s selection) has(path string) bool {
	parent, _, _ := strings.Cut(path, "/")
	return slices.Contains(s, path) || slices.Contains(s, parent) || slices.Contains(s, "*")
}

// filter removes the fields that s lacks from the object at the given prefix, and returns it.
func (s selection) filter(prefix string, o object) object {
	maps.DeleteFunc(o, func(field string, _ any) bool { return !s.has(prefix + field) })
	return o
}

// requestedFields returns the fields that r asks for. It refuses the request if one of them is not known.
func requestedFields(w http.ResponseWriter, r *http.Request, known, defaults string) (fields selection, ok bool) {
	fields = parseFields(cmp.Or(r.URL.Query().Get("fields"), defaults))
	for _, field := range fields {
		if !slices.ContainsFunc(parseFields(known), selection{field}.has) {
			writeGoogleError(w, http.StatusBadRequest, "invalidParameter")
			return nil, false
		}
	}
	return fields, true
}

// describe returns all fields of a file. Like all 64-bit numbers, the size is a string.
func describe(o Object) object {
	return object{
		"kind":        "drive#file",
		"id":          o.ID,
		"name":        o.Name,
		"mimeType":    "application/octet-stream",
		"size":        strconv.FormatInt(o.Size, 10),
		"createdTime": o.Time.UTC().Format("2006-01-02T15:04:05.000Z"),
	}
}

// nameOfNewFile reads the metadata of an upload. It refuses a file outside the app's folder, as the scope demands.
func nameOfNewFile(w http.ResponseWriter, contentType string, body io.Reader) (name string, ok bool) {
	var metadata struct {
		Name     string
		MimeType string
		Parents  []string
	}
	decoder := json.NewDecoder(body)
	decoder.DisallowUnknownFields()
	if !strings.HasPrefix(contentType, "application/json") || decoder.Decode(&metadata) != nil {
		writeGoogleError(w, http.StatusBadRequest, "parseError")
		return "", false
	}
	if !slices.Equal(metadata.Parents, []string{"appDataFolder"}) {
		writeGoogleError(w, http.StatusForbidden, "insufficientScopes")
		return "", false
	}
	return metadata.Name, true
}

func (g *fakeGoogle) create(w http.ResponseWriter, r *http.Request) {
	fields, ok := requestedFields(w, r, fileFields, defaultFields)
	if !ok {
		return
	}
	kind, parameters, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	parts := multipart.NewReader(r.Body, parameters["boundary"])
	metadata, err := parts.NextPart()
	if err != nil || kind != "multipart/related" {
		writeGoogleError(w, http.StatusBadRequest, "badContent")
		return
	}
	name, ok := nameOfNewFile(w, metadata.Header.Get("Content-Type"), metadata)
	if !ok {
		return
	}

	var data []byte
	media, err := parts.NextPart()
	if err == nil {
		data, err = io.ReadAll(media)
	}
	if err != nil {
		writeGoogleError(w, http.StatusBadRequest, "badContent")
		return
	}
	if id, err := g.files.Put(r.Context(), name, data); succeeded(w, err) {
		writeJSON(w, http.StatusOK, fields.filter("", describe(Object{ID: id, Name: name, Size: int64(len(data))})))
	}
}

func (g *fakeGoogle) startSession(w http.ResponseWriter, r *http.Request) {
	name, ok := nameOfNewFile(w, r.Header.Get("Content-Type"), r.Body)
	if !ok {
		return
	}
	fields, ok := requestedFields(w, r, fileFields, defaultFields)
	if !ok {
		return
	}
	size, _ := strconv.Atoi(cmp.Or(r.Header.Get("X-Upload-Content-Length"), "-1"))
	id := "secret-" + rand.Text()
	g.sessions[id] = &uploadSession{name: name, size: size, fields: fields}

	scheme := "https"
	if r.URL.Scheme == "" {
		scheme = "http"
	}
	w.Header().Set("Location", scheme+"://"+r.Host+"/upload/drive/v3/files?uploadType=resumable&upload_id="+id)
}

func (g *fakeGoogle) continueSession(w http.ResponseWriter, r *http.Request) {
	s := g.sessions[r.URL.Query().Get("upload_id")]
	if s == nil {
		writeGoogleError(w, http.StatusNotFound, "notFound")
		return
	}

	span, total, _ := strings.Cut(r.Header.Get("Content-Range"), "/")
	if size, err := strconv.Atoi(total); err == nil && s.size < 0 {
		s.size = size
	}

	// Only the last chunk may end within a block.
	end := len(s.data) + int(r.ContentLength)
	isQuery := span == "bytes *" && r.ContentLength == 0
	isNextChunk := span == fmt.Sprintf("bytes %d-%d", len(s.data), end-1) && (end == s.size || end%uploadBlock == 0)
	totalFits := total == "*" || total == strconv.Itoa(s.size)
	if !totalFits || !isQuery && !isNextChunk {
		writeGoogleError(w, http.StatusBadRequest, "badContent")
		return
	}
	g.receive(s, r.Body)

	if len(s.data) != s.size {
		if len(s.data) > 0 {
			w.Header().Set("Range", fmt.Sprintf("bytes=0-%d", len(s.data)-1))
		}
		if r.Header.Get("X-GUploader-No-308") == "yes" {
			w.Header().Set("X-Http-Status-Code-Override", "308")
			return
		}
		w.WriteHeader(http.StatusPermanentRedirect)
		return
	}

	if s.id == "" {
		id, err := g.files.Put(r.Context(), s.name, s.data)
		if !succeeded(w, err) {
			return
		}
		s.id = id
	}
	writeJSON(w, http.StatusOK, s.fields.filter("", describe(Object{ID: s.id, Name: s.name, Size: int64(s.size)})))
}

const uploadBlock = 256 << 10

// receive adds a request's data to a session. If the connection breaks, the session keeps only whole blocks.
func (g *fakeGoogle) receive(s *uploadSession, body io.Reader) {
	data, err := io.ReadAll(body)
	broken := err != nil || g.cutAfter > 0 && len(data) > g.cutAfter
	if !broken {
		g.received += len(data)
		s.data = append(s.data, data...)
		return
	}

	data = data[:min(g.cutAfter, len(data))]
	g.received += len(data)
	s.data = append(s.data, data[:len(data)/uploadBlock*uploadBlock]...)
	panic(http.ErrAbortHandler)
}

func (g *fakeGoogle) download(w http.ResponseWriter, r *http.Request, id string) {
	if data, err := g.files.Get(r.Context(), id, 0, g.files.sizeOf(id)); succeeded(w, err) {
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
	}
}

// list returns an empty first page, as the reference allows.
func (g *fakeGoogle) list(w http.ResponseWriter, r *http.Request) {
	fields, ok := requestedFields(w, r, pageFields+",files("+fileFields+")", pageFields+",files("+defaultFields+")")
	if !ok {
		return
	}
	query := r.URL.Query()
	pageSize, err := strconv.Atoi(cmp.Or(query.Get("pageSize"), "100"))
	if err != nil || pageSize > 1000 {
		writeGoogleError(w, http.StatusBadRequest, "invalid")
		return
	}
	if query.Get("spaces") != "appDataFolder" {
		writeGoogleError(w, http.StatusForbidden, "insufficientScopes")
		return
	}

	rest, continues := g.pages[query.Get("pageToken")]
	delete(g.pages, query.Get("pageToken"))
	if !continues {
		pageSize = 0
		if rest, err = g.files.List(r.Context()); !succeeded(w, err) {
			return
		}
	}

	files := []object{}
	for ; len(rest) > 0 && len(files) < min(pageSize, g.pageSize); rest = rest[1:] {
		files = append(files, fields.filter("files/", describe(rest[0])))
	}
	page := fields.filter("", object{"kind": "drive#fileList", "incompleteSearch": false})
	page["files"] = files
	if len(rest) > 0 && fields.has("nextPageToken") {
		next := rand.Text() + "+/="
		g.pages[next] = rest
		page["nextPageToken"] = next
	}
	writeJSON(w, http.StatusOK, page)
}

// about leaves out the limit if there is none.
func (g *fakeGoogle) about(w http.ResponseWriter, r *http.Request) {
	fields, ok := requestedFields(w, r, "storageQuota(limit,usage)", "")
	if !ok {
		return
	}
	quota := object{"usage": strconv.FormatInt(g.files.size(), 10)}
	if limit := g.files.limit(); limit > 0 {
		quota["limit"] = strconv.FormatInt(limit, 10)
	}
	writeJSON(w, http.StatusOK, object{"storageQuota": fields.filter("storageQuota/", quota)})
}
