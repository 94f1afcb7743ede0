package appbackup

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// fakeGoogle imitates the part of the Drive API that [GoogleDrive] uses, following Google's reference. It keeps the files
// in a cloud, which supplies the duplicate names, the stale listings, the quota and the outages. It rejects requests
// that the reference does not allow, and returns only the fields that a request asks for.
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
	fields string
	size   int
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

	id, ofFile := strings.CutPrefix(r.URL.Path, "/drive/v3/files/")
	switch route := r.Method + " " + r.URL.Path; {
	case route == "POST /upload/drive/v3/files" && r.URL.Query().Get("uploadType") == "multipart":
		g.create(w, r)
	case route == "POST /upload/drive/v3/files" && r.URL.Query().Get("uploadType") == "resumable":
		g.startSession(w, r)
	case route == "PUT /upload/drive/v3/files":
		g.continueSession(w, r)
	case route == "GET /drive/v3/files":
		g.list(w, r)
	case route == "GET /drive/v3/about" && r.URL.Query().Get("fields") == "storageQuota":
		g.about(w)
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

// describe returns the requested fields of a file. Like all 64-bit numbers, the size is a string.
func describe(o Object, fields string) object {
	all := object{
		"id":          o.ID,
		"name":        o.Name,
		"size":        strconv.FormatInt(o.Size, 10),
		"createdTime": o.Time.UTC().Format("2006-01-02T15:04:05.000Z"),
	}
	if fields == "" {
		fields = "id,name"
	}

	chosen := object{}
	for field := range strings.SplitSeq(fields, ",") {
		chosen[field] = all[field]
	}
	return chosen
}

// nameOfNewFile reads the metadata of an upload. It refuses a file outside the app's folder, as the scope demands.
func nameOfNewFile(w http.ResponseWriter, contentType string, body io.Reader) (name string, ok bool) {
	var metadata struct {
		Name    string
		Parents []string
	}
	if !strings.HasPrefix(contentType, "application/json") || json.NewDecoder(body).Decode(&metadata) != nil {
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
		writeJSON(w, http.StatusOK, describe(Object{ID: id, Size: int64(len(data))}, r.URL.Query().Get("fields")))
	}
}

func (g *fakeGoogle) startSession(w http.ResponseWriter, r *http.Request) {
	name, ok := nameOfNewFile(w, r.Header.Get("Content-Type"), r.Body)
	if !ok {
		return
	}
	size, _ := strconv.Atoi(r.Header.Get("X-Upload-Content-Length"))
	id := "secret-" + rand.Text()
	g.sessions[id] = &uploadSession{name: name, size: size, fields: r.URL.Query().Get("fields")}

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

	switch r.Header.Get("Content-Range") {
	case fmt.Sprintf("bytes */%d", s.size):
	case fmt.Sprintf("bytes %d-%d/%d", len(s.data), s.size-1, s.size):
		g.receive(s, r.Body)
	default:
		writeGoogleError(w, http.StatusBadRequest, "badContent")
		return
	}

	if len(s.data) < s.size {
		if len(s.data) > 0 {
			w.Header().Set("Range", fmt.Sprintf("bytes=0-%d", len(s.data)-1))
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
	writeJSON(w, http.StatusOK, describe(Object{ID: s.id, Size: int64(s.size)}, s.fields))
}

// receive adds a request's data to a session. If the connection breaks, the session keeps only whole blocks.
func (g *fakeGoogle) receive(s *uploadSession, body io.Reader) {
	const block = 256 << 10
	data, err := io.ReadAll(body)
	broken := err != nil || g.cutAfter > 0 && len(data) > g.cutAfter
	if !broken {
		g.received += len(data)
		s.data = append(s.data, data...)
		return
	}

	data = data[:min(g.cutAfter, len(data))]
	g.received += len(data)
	s.data = append(s.data, data[:len(data)/block*block]...)
	panic(http.ErrAbortHandler)
}

func (g *fakeGoogle) download(w http.ResponseWriter, r *http.Request, id string) {
	if data, err := g.files.Get(r.Context(), id, 0, g.files.sizeOf(id)); succeeded(w, err) {
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
	}
}

// list returns an empty first page, as the reference allows.
func (g *fakeGoogle) list(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	pageSize, err := strconv.Atoi(query.Get("pageSize"))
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

	_, fields, _ := strings.Cut(strings.TrimSuffix(query.Get("fields"), ")"), "files(")
	files := []object{}
	for ; len(rest) > 0 && len(files) < min(pageSize, g.pageSize); rest = rest[1:] {
		files = append(files, describe(rest[0], fields))
	}
	page := object{"files": files}
	if len(rest) > 0 && strings.Contains(query.Get("fields"), "nextPageToken") {
		next := rand.Text() + "+/="
		g.pages[next] = rest
		page["nextPageToken"] = next
	}
	writeJSON(w, http.StatusOK, page)
}

// about leaves out the limit if there is none.
func (g *fakeGoogle) about(w http.ResponseWriter) {
	quota := object{"usage": strconv.FormatInt(g.files.size(), 10)}
	if limit := g.files.limit(); limit > 0 {
		quota["limit"] = strconv.FormatInt(limit, 10)
	}
	writeJSON(w, http.StatusOK, object{"storageQuota": quota})
}
