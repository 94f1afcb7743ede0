package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/serve"
	"coffer/upstream/retry"
)

// The control socket speaks HTTP. Bodies and answers are JSON.
//
//	GET  /v1/status                 Status
//	POST /v1/backup  BackupRequest  lines of Event; a final one for each folder and target, then "done"
//	POST /v1/pause   pauseRequest   Status
//	POST /v1/resume                 Status
//	POST /v1/reload                 Configured: the settings were read again
//	POST /v1/notify                 list of Delivery: a test was sent
//	POST /v1/objects ObjectCheck    names of lost objects of the S3 endpoint
//	POST /v1/login                  URL that opens the local page, once
//	POST /v1/stop                   an empty body that ends when the process ends
//
// An error has the status 400 and the body refusal.
const (
	maxBody      = 64 << 10 // bytes
	controlDrain = 5 * time.Second
)

// BackupRequest asks for backups.
type BackupRequest struct {
	Folders []string `json:"folders"`          // names; empty: all
	Keep    string   `json:"keep,omitempty"`   // if not empty, the backups get this name, and are kept for good
	Shrunk  bool     `json:"shrunk,omitempty"` // save the output of a command even if it is much smaller than last time
}

// Apply changes the options for a backup of f, as q asks.
func (q BackupRequest) Apply(f config.Folder, o *backup.BackupOptions) {
	if q.Keep != "" {
		o.Tags, o.SkipUnchanged = append(o.Tags, q.Keep), false
	}
	o.AllowUnmounted = o.AllowUnmounted || q.Shrunk && len(f.Command) > 0
}

type pauseRequest struct {
	For time.Duration `json:"for"` // ns; 0: until resumed
}

// ObjectCheck asks for a check of the objects of the S3 endpoint.
type ObjectCheck struct {
	Read   bool `json:"read"`    // verify their content, too
	GiveUp bool `json:"give_up"` // delete the objects that are lost
}

// refusal is the body of an error response. In the client, it is an error that wraps codes[Code].
type refusal struct {
	Text string `json:"error"`
	Code string `json:"code,omitempty"` // a key in codes
}

func (r *refusal) Error() string { return r.Text }

func (r *refusal) Unwrap() error { return codes[r.Code] }

// codes are the errors that a client can distinguish.
var codes = map[string]error{"unknown": ErrUnknown, "not-owner": ErrNotOwner}

// listen opens the control socket. It returns nil if the service has none.
func (d *Daemon) listen() (net.Listener, error) {
	if d.c.Control == "" {
		return nil, nil
	}
	path := d.c.Control
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, fmt.Errorf("control socket: %w", err)
	}
	if c, err := dial(context.Background(), path); err == nil {
		c.Close()
		return nil, fmt.Errorf("%w (control socket %s)", ErrRunning, path)
	}
	l, err := listenAt(path)
	if err != nil {
		return nil, fmt.Errorf("control socket: %w", err)
	}
	return l, nil
}

// serveControl answers requests until ctx is done.
func (d *Daemon) serveControl(ctx context.Context, l net.Listener) error {
	defer os.Remove(d.c.Control)
	d.log.Info("control socket", zap.String("path", d.c.Control))
	s := serve.Server{Handler: onlyOwner(d.handler(ctx.Done())), Drain: controlDrain}
	if err := s.Run(ctx, l); err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	return nil
}

// handler returns the control API. A request for a backup ends soon after stop is closed.
func (d *Daemon) handler(stop <-chan struct{}) http.Handler {
	mux := http.NewServeMux()
	handle := func(pattern string, fn func(*http.Request) (any, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			v, err := fn(r)
			if err != nil {
				refuse(w, err)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(v) // a client that left needs no answer
		})
	}
	handle("GET /v1/status", func(*http.Request) (any, error) { return d.Status(), nil })
	handle("POST /v1/pause", func(r *http.Request) (any, error) {
		var q pauseRequest
		if err := readBody(r, &q); err != nil {
			return nil, err
		}
		d.Pause(q.For)
		return d.savedStatus()
	})
	handle("POST /v1/resume", func(*http.Request) (any, error) {
		d.Resume()
		return d.savedStatus()
	})
	handle("POST /v1/reload", func(*http.Request) (any, error) { return d.ReloadSettings(), nil })
	handle("POST /v1/notify", func(r *http.Request) (any, error) { return d.TestNotify(r.Context()), nil })
	handle("POST /v1/login", func(r *http.Request) (any, error) { return d.c.Login(r.Context()) })
	handle("POST /v1/objects", func(r *http.Request) (any, error) {
		var q ObjectCheck
		if err := readBody(r, &q); err != nil {
			return nil, err
		}
		return d.c.CheckObjects(retry.Long(r.Context()), q)
	})
	mux.HandleFunc("POST /v1/backup", func(w http.ResponseWriter, r *http.Request) { d.streamBackup(w, r, stop) })
	mux.HandleFunc("POST /v1/stop", d.stop)
	return mux
}

// stop ends the service. Only the end of the process closes the connection, so the client knows when all files and
// ports are free.
func (d *Daemon) stop(w http.ResponseWriter, _ *http.Request) {
	c, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		refuse(w, err)
		return
	}
	d.mu.Lock()
	d.stoppers = append(d.stoppers, c)
	d.mu.Unlock()
	_, _ = io.WriteString(c, "HTTP/1.0 200 OK\r\n\r\n") // a client that left needs no answer
	d.c.Stop()
}

// savedStatus returns the status. It returns an error if the last change was not saved, because a restart would undo
// it.
func (d *Daemon) savedStatus() (Status, error) {
	if err := d.state.failed(); err != nil {
		return Status{}, fmt.Errorf("done, but a restart would undo it: %w", err)
	}
	return d.Status(), nil
}

// streamBackup runs [Daemon.Backup], and sends each event as a line of JSON.
func (d *Daemon) streamBackup(w http.ResponseWriter, r *http.Request, stop <-chan struct{}) {
	var q BackupRequest
	if err := readBody(r, &q); err != nil {
		refuse(w, err)
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	go func() {
		select {
		case <-stop: // wait for the Stopped events of the jobs
			time.AfterFunc(controlDrain/2, cancel)
		case <-ctx.Done():
		}
	}()
	w.Header().Set("Content-Type", "application/jsonl")
	c, lines := http.NewResponseController(w), json.NewEncoder(w)
	send := func(e Event) {
		if err := errors.Join(lines.Encode(e), c.Flush()); err != nil {
			cancel() // the client left, but the backup continues
		}
	}
	_, err := d.Backup(ctx, q, send)
	switch {
	case err == nil:
		send(Event{Time: time.Now(), Kind: Done}) // without this event, the client reports an error
	case ctx.Err() == nil: // no backup has begun
		refuse(w, err)
	}
}

// readBody decodes JSON. It refuses unknown fields. An empty body does not change v.
func readBody(r *http.Request, v any) error {
	dec := json.NewDecoder(io.LimitReader(r.Body, maxBody))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("reading the request: %w", err)
	}
	return nil
}

// refuse sends an error with its code.
func refuse(w http.ResponseWriter, err error) {
	answer := refusal{Text: err.Error()}
	for code, known := range codes {
		if errors.Is(err, known) {
			answer.Code = code
		}
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusBadRequest)
	_ = json.NewEncoder(w).Encode(answer) // a client that left needs no answer
}
