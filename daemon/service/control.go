package service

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

	"coffer/daemon"
	"coffer/daemon/service/endpoint"
	"coffer/internal/problem"
	"coffer/internal/serve"
	"coffer/machine/checkup"
	"coffer/upstream"
)

// The control socket speaks HTTP. Requests are POSTs, and both request and response bodies are JSON. Errors are
// returned as plain text with status 400.

const (
	maxBody      = 64 << 10 // bytes
	controlDrain = 5 * time.Second
)

var (
	// ErrNotOwner means that another user sent the request.
	ErrNotOwner = errors.New("the control socket is restricted to its owner")

	errRunning = errors.New("the service is already running")
)

// listen opens the control socket. It returns errRunning if another service answers there.
func listen(ctx context.Context, path string) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	if c, err := dial(ctx, path); err == nil {
		c.Close()
		return nil, errRunning
	}
	return listenAt(path)
}

// isTrustedUser reports whether uid is this user or root.
func isTrustedUser(uid uint32) bool { return uid == 0 || uid == uint32(os.Geteuid()) }

// control handles a request on the control socket. Each case corresponds to a [Client] method.
func (s *service) control(w http.ResponseWriter, r *http.Request) {
	uid, err := peerUID(serve.Conn(r))
	if err != nil || !isTrustedUser(uid) {
		http.Error(w, ErrNotOwner.Error(), http.StatusForbidden)
		return
	}
	var q request
	if err := json.NewDecoder(io.LimitReader(r.Body, maxBody)).Decode(&q); err != nil {
		http.Error(w, "reading the request: "+err.Error(), http.StatusBadRequest)
		return
	}

	var response any
	switch ctx := r.Context(); r.URL.Path {
	case "/status":
		response = s.Status()
	case "/recheck":
		s.checks.Refresh(ctx, s.Machine(), q.Scope)
		response = s.Status()
	case "/backup":
		err = s.streamBackup(ctx, w, q.Backup)
	case "/pause":
		s.Pause(q.Pause)
		response, err = s.savedStatus()
	case "/resume":
		s.Resume()
		response, err = s.savedStatus()
	case "/reload":
		response = s.ReloadSettings()
	case "/notify":
		response = s.TestNotify(ctx)
	case "/target":
		response, err = s.testTarget(ctx, q)
	case "/login":
		response, err = s.login(ctx, int(uid))
	case "/intact":
		s.MarkIntact(q.Target)
		response = struct{}{}

	case "/objects":
		response, err = s.s3.Check(upstream.LongTask(ctx), q.Objects)
	case "/abort":
		response, err = s.s3.AbortUploads(ctx, q.Abort)
	case "/options":
		response, err = s.s3.Options(ctx, q.Bucket)
	case "/change-options":
		response, err = struct{}{}, s.s3.ChangeOptions(ctx, q.Options)
	case "/backup-choice":
		response, err = struct{}{}, s.s3.SyncBackupChoice(ctx, q.Bucket)
	case "/keys":
		response, err = s.s3.SyncKeys(ctx)
	case "/remove-bucket":
		response, err = struct{}{}, s.s3.RemoveBucket(upstream.LongTask(ctx), q.Remove)
	case "/endpoint":
		response, err = struct{}{}, s.s3.Test(ctx)
	case "/move":
		response, err = s.s3.Move(ctx, q.Move)
	case "/stop":
		err = s.stopAndHold(w)
	default:
		err = errors.New("the service is older than this program, so restart it")
	}

	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	} else if response != nil {
		_ = json.NewEncoder(w).Encode(response) // fails only if the client has disconnected
	}
}

// request contains the arguments of all requests.
type request struct {
	Backup  daemon.BackupRequest   `json:",omitzero"`
	Target  string                 `json:",omitzero"`
	Full    bool                   `json:",omitzero"`
	Scope   checkup.Scope          `json:",omitzero"`
	Pause   time.Duration          `json:",omitzero"`
	Objects endpoint.CheckRequest  `json:",omitzero"`
	Abort   endpoint.AbortRequest  `json:",omitzero"`
	Bucket  string                 `json:",omitzero"`
	Options endpoint.OptionsChange `json:",omitzero"`
	Remove  endpoint.RemoveRequest `json:",omitzero"`
	Move    *endpoint.MoveRequest  `json:",omitzero"`
}

// stopAndHold handles [Client.Stop]. It starts the shutdown but keeps the connection open until the process exits, so
// that the client knows when all files and ports have been released.
func (s *service) stopAndHold(w http.ResponseWriter) error {
	c, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}
	_, _ = io.WriteString(c, "HTTP/1.0 200 OK\r\n\r\n") // fails only if the client has disconnected
	s.stop()
	_, _ = io.Copy(io.Discard, c) // otherwise, the garbage collector would close c
	return nil
}

// savedStatus returns the status after a pause or a resume. It returns an error if the state file could not be written,
// because a restart would then undo the request.
func (s *service) savedStatus() (daemon.Status, error) {
	st := s.Status()
	for _, p := range st.Problems {
		if p.Kind == problem.State {
			return st, fmt.Errorf("done, but a restart would undo it. %s", p.Text)
		}
	}
	return st, nil
}

// streamBackup runs [daemon.Daemon.Backup], and sends each event as a line of JSON.
func (s *service) streamBackup(ctx context.Context, w http.ResponseWriter, q daemon.BackupRequest) error {
	send := func(e daemon.Event) {
		_ = json.NewEncoder(w).Encode(e) // if the client has left, ctx ends, but the backup continues
		_ = http.NewResponseController(w).Flush()
	}
	_, err := s.Backup(ctx, q, send)
	if errors.Is(err, daemon.ErrUnknown) { // the user may have added the folder to the settings a moment ago
		s.ReloadSettings()
		_, err = s.Backup(ctx, q, send)
	}
	return err
}
