package web

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"html/template"
	"maps"
	"net/http"
	"sync"
	"time"
)

// replayWindow is how long the answer to a form is kept for its duplicates. Later, the same form from another tab counts
// as a new request.
const replayWindow = 10 * time.Second

// submissions makes a form act once, however often its button is pressed.
//
// Each form has the field "once", which is the number of submissions that had ended when its page was made. A form with
// the same fields as a running submission, or as the last one, therefore comes from a page that did not know the outcome
// of that submission, and gets the same answer.
type submissions struct {
	ctx context.Context // ends when the service stops

	mu      sync.Mutex
	ended   int
	running map[formID]*submission
	last    *submission // nil if it has failed, so that the user can try again
}

// formID is a hash of a form's address and fields.
type formID [sha256.Size]byte

// submission records the answer to a form. It implements [http.ResponseWriter].
type submission struct {
	id      formID
	done    chan struct{}
	endedAt time.Time

	header http.Header
	status int
	body   bytes.Buffer
}

func (s *submission) Header() http.Header         { return s.header }
func (s *submission) WriteHeader(status int)      { s.status = status }
func (s *submission) Write(b []byte) (int, error) { return s.body.Write(b) }

// field returns the hidden field that every form which changes something must have.
func (all *submissions) field() template.HTML {
	all.mu.Lock()
	defer all.mu.Unlock()
	return template.HTML(fmt.Sprintf(`<input type="hidden" name="once" value="%d">`, all.ended))
}

// actOnce wraps a handler so that it gets no duplicates of forms.
func (all *submissions) actOnce(next http.Handler) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		// A download changes nothing, and may not fit in memory.
		if r.Method != http.MethodPost || r.URL.Path == "/files/download" || !r.PostForm.Has("once") {
			next.ServeHTTP(rw, r)
			return
		}

		s, isNew := all.join(sha256.Sum256([]byte(r.URL.Path + "?" + r.Form.Encode())))
		if isNew {
			all.serve(s, next, r)
		}
		select {
		case <-s.done:
		case <-r.Context().Done():
			return
		}

		maps.Copy(rw.Header(), s.header.Clone())
		rw.WriteHeader(cmp.Or(s.status, http.StatusOK))

		// This fails only if the browser has disconnected.
		_, _ = rw.Write(s.body.Bytes())
	})
}

// join returns the submission of the form id. If it is new, the caller must serve it.
func (all *submissions) join(id formID) (s *submission, isNew bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if s := all.running[id]; s != nil {
		return s, false
	}
	if s := all.last; s != nil && s.id == id && time.Since(s.endedAt) < replayWindow {
		return s, false
	}

	s = &submission{id: id, done: make(chan struct{}), header: make(http.Header)}
	all.running[id] = s
	return s, true
}

// serve passes r to next. A browser abandons its first request when the button is pressed again, which must not stop the
// change halfway.
func (all *submissions) serve(s *submission, next http.Handler, r *http.Request) {
	defer all.end(s)
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	defer context.AfterFunc(all.ctx, cancel)()
	next.ServeHTTP(s, r.WithContext(ctx))
}

func (all *submissions) end(s *submission) {
	all.mu.Lock()
	defer all.mu.Unlock()
	s.endedAt = time.Now()
	close(s.done)
	delete(all.running, s.id)
	all.ended++
	all.last = nil
	if s.status < http.StatusBadRequest {
		all.last = s
	}
}
