package machine

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"coffer/backup"
	"coffer/internal/durable"
	"coffer/upstream"
)

// ErrOtherEndpoint means that the S3 endpoint of another machine stores its objects at the target.
var ErrOtherEndpoint = errors.New("another machine's S3 endpoint uses this target")

// ErrEndpointMoves means that the S3 endpoint of this machine waits until that of another machine has stopped.
var ErrEndpointMoves = errors.New("this machine is taking over the objects of another machine's S3 endpoint")

// endpointPause is how long a machine waits before it takes over the S3 endpoint of another machine. Meanwhile, the
// other machine notices this, and its last writes end.
const endpointPause = 20 * time.Second

// endpoint names the only machine whose S3 endpoint may store objects at a target. The target stores it as endpoint/ID,
// where ID is the ID of the repository whose key the endpoint uses.
type endpoint struct {
	Host    string    `json:"host"`
	Machine string    `json:"machine"`         // [backup.Snapshot.History], which a clone of the machine does not share for long
	Since   time.Time `json:"since,omitzero"`  // when the machine took over the target; zero if it was the first
	Moving  bool      `json:"moving,omitzero"` // only in the copy of this machine: another machine may still write
}

func (e endpoint) same(other endpoint) bool {
	return e.Machine == other.Machine && e.Since.Equal(other.Since)
}

const endpoints = "endpoint/"

// EndpointTerm implements [objects.Term] for the S3 gateway. If another machine's endpoint uses the target, the error
// is [ErrOtherEndpoint]. If ctx ends while this machine takes over the target, the error is [ErrEndpointMoves].
//
// This machine keeps a copy of the endpoint. If the target loses its data or shows an older state, this must not begin
// a new term: the gateway would forget its objects, instead of reporting that they are missing.
func (t *Target) EndpointTerm(ctx context.Context) (id [sha256.Size]byte, err error) {
	name, own, err := t.ownEndpoint(ctx)
	if err != nil {
		return id, err
	}
	for {
		known, err := t.knownEndpoint(name)
		if err != nil {
			return id, err
		}
		stored, etag, err := t.readEndpoint(ctx, name)
		if err != nil {
			return id, err
		}
		now := known
		switch {
		case etag != "" && stored.Machine != own.Machine:
			now = stored
		case known == (endpoint{}):
			now = own
			now.Since, now.Moving = stored.Since, etag != "" // if the copy was lost, another machine may still write
		}
		if now != known {
			if err := t.keepEndpoint(name, now); err != nil {
				return id, err
			}
		}
		switch {
		case now.Machine != own.Machine:
			return id, fmt.Errorf("%s: %w: %q", t.Name, ErrOtherEndpoint, now.Host)
		case etag == "" || !stored.same(now):
			err := t.putEndpoint(ctx, name, now, upstream.PutOptions{IfAbsent: etag == "", IfMatch: etag})
			if err != nil && !errors.Is(err, upstream.ErrExists) { // if it exists, another machine was faster
				return id, err
			}
		case !now.Moving:
			return sha256.Sum256([]byte(now.Machine + now.Since.String())), nil
		default:
			select {
			case <-time.After(endpointPause):
			case <-ctx.Done():
				return id, fmt.Errorf("%s: %w", t.Name, ErrEndpointMoves)
			}
			now.Moving = false
			if err := t.keepEndpoint(name, now); err != nil {
				return id, err
			}
		}
	}
}

// MoveEndpoint lets the S3 endpoint of this machine continue with the objects that another machine's endpoint has
// stored at the target. The other endpoint stops.
func (t *Target) MoveEndpoint(ctx context.Context) error {
	name, own, err := t.ownEndpoint(ctx)
	if err != nil {
		return err
	}
	own.Since, own.Moving = time.Now().UTC().Round(0), true
	if err := t.putEndpoint(ctx, name, own, upstream.PutOptions{}); err != nil {
		return err
	}
	return t.keepEndpoint(name, own)
}

func (t *Target) ownEndpoint(ctx context.Context) (name string, own endpoint, err error) {
	keys, err := t.MeetEndpoint(ctx)
	if err != nil {
		return "", own, err
	}
	return endpoints + keys.Store().String(), endpoint{Host: t.m.Settings.Host, Machine: backup.HistoryID(t.m.Settings.StateDir)}, nil
}

// knownEndpoint returns this machine's copy of an endpoint, or the zero value if there is none.
func (t *Target) knownEndpoint(name string) (e endpoint, err error) {
	raw, err := os.ReadFile(t.endpointFile(name))
	if errors.Is(err, os.ErrNotExist) {
		return e, nil
	}
	_ = json.Unmarshal(raw, &e) // a damaged copy counts as lost
	return e, err
}

func (t *Target) keepEndpoint(name string, e endpoint) error {
	raw, err := json.Marshal(e)
	if err == nil {
		err = durable.WriteFile(t.endpointFile(name), raw, 0o600)
	}
	return err
}

func (t *Target) endpointFile(name string) string {
	return filepath.Join(t.stateDir(), strings.ReplaceAll(name, "/", "-"))
}

// readEndpoint returns the endpoint that the target stores. If there is none, etag is "".
func (t *Target) readEndpoint(ctx context.Context, name string) (e endpoint, etag string, err error) {
	body, info, err := t.bucket.Get(ctx, name, 0, 4096)
	if errors.Is(err, upstream.ErrNotExist) {
		return e, "", nil
	}
	if err != nil {
		return e, "", err
	}
	defer body.Close()
	raw, err := io.ReadAll(body)
	_ = json.Unmarshal(raw, &e) // a damaged object names no machine
	return e, info.ETag, err
}

func (t *Target) putEndpoint(ctx context.Context, name string, e endpoint, o upstream.PutOptions) error {
	e.Moving = false
	raw, err := json.Marshal(e)
	if err == nil {
		_, err = t.bucket.Put(ctx, name, bytes.NewReader(raw), int64(len(raw)), o)
	}
	return err
}
