package daemon

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"strings"
	"time"
)

// ErrNotRunning means that no service answers at the control socket.
var ErrNotRunning = errors.New("the service is not running")

const (
	answerTimeout = 30 * time.Second // for requests that the service answers at once
	maxAnswer     = 16 << 20         // bytes
)

// Client talks to a service over its control socket.
type Client struct {
	http *http.Client
}

// NewClient returns a client for the control socket at path. It does not connect.
func NewClient(path string) *Client {
	return &Client{&http.Client{Transport: &http.Transport{
		DialContext:  func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx, path) },
		MaxIdleConns: 1,
	}}}
}

// Status returns the state of the service.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return ask[Status](ctx, c.http, answerTimeout, "GET status", nil)
}

// Pause calls [Daemon.Pause] in the service.
func (c *Client) Pause(ctx context.Context, length time.Duration) (Status, error) {
	return ask[Status](ctx, c.http, answerTimeout, "POST pause", pauseRequest{length})
}

// Resume calls [Daemon.Resume] in the service.
func (c *Client) Resume(ctx context.Context) (Status, error) {
	return ask[Status](ctx, c.http, answerTimeout, "POST resume", nil)
}

// ReloadSettings calls [Daemon.ReloadSettings] in the service.
func (c *Client) ReloadSettings(ctx context.Context) (Configured, error) {
	return ask[Configured](ctx, c.http, answerTimeout, "POST reload", nil)
}

// TestNotify calls [Daemon.TestNotify] in the service.
func (c *Client) TestNotify(ctx context.Context) ([]Delivery, error) {
	return ask[[]Delivery](ctx, c.http, 2*answerTimeout, "POST notify", nil)
}

// CheckObjects calls [Config.CheckObjects] in the service.
func (c *Client) CheckObjects(ctx context.Context, q ObjectCheck) (lost []string, err error) {
	return ask[[]string](ctx, c.http, math.MaxInt64, "POST objects", q)
}

// LoginURL returns a link to the page. It works once, for a few minutes. The error is ErrNotRunning if
// the service does not run.
func (c *Client) LoginURL(ctx context.Context) (string, error) {
	return ask[string](ctx, c.http, answerTimeout, "POST login", nil)
}

// Stop ends the service, and waits until its process has ended. Running backups write a checkpoint first. It is no
// error if the service does not run.
func (c *Client) Stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, checkpointTime+answerTimeout)
	defer cancel()
	resp, err := do(ctx, c.http, "POST stop", nil)
	if errors.Is(err, ErrNotRunning) {
		return nil
	}
	if err == nil {
		defer resp.Body.Close()
		_, _ = io.Copy(io.Discard, resp.Body) // Windows reports the end of the process as an error
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("stopping the service: %w", err)
	}
	return nil
}

// Backup calls [Daemon.Backup] in the service.
func (c *Client) Backup(ctx context.Context, q BackupRequest, fn func(Event)) (last []Event, err error) {
	resp, err := do(ctx, c.http, "POST backup", q)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	for dec := json.NewDecoder(resp.Body); ; {
		var e Event
		if err := dec.Decode(&e); errors.Is(err, io.EOF) {
			return last, errors.New("the service stopped before the backup ended")
		} else if err != nil {
			return last, fmt.Errorf("listening to the service: %w", err)
		}
		if e.Kind == Done {
			return last, nil
		}
		if e.final() {
			last = append(last, e)
		}
		if fn != nil {
			fn(e)
		}
	}
}

// ask sends a request, and decodes the answer.
func ask[T any](ctx context.Context, via *http.Client, limit time.Duration, what string, body any) (answer T, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	resp, err := do(ctx, via, what, body)
	if err != nil {
		return answer, err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxAnswer)).Decode(&answer); err != nil {
		return answer, fmt.Errorf("reading the service's answer: %w", err)
	}
	return answer, nil
}

// do sends a request such as "GET status", and converts an error in the response. A body is sent as JSON.
func do(ctx context.Context, via *http.Client, what string, body any) (*http.Response, error) {
	method, path, _ := strings.Cut(what, " ")
	var raw []byte
	if body != nil {
		var err error
		if raw, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://cofferd/v1/"+path, bytes.NewReader(raw))
	if err != nil {
		return nil, err
	}
	resp, err := via.Do(req)
	if nobodyListens(err) {
		return nil, ErrNotRunning
	}
	if err != nil {
		return nil, fmt.Errorf("asking the service: %w", err)
	}
	if resp.StatusCode == http.StatusOK {
		return resp, nil
	}
	defer resp.Body.Close()
	answer := new(refusal)
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxBody)).Decode(answer); err != nil {
		return nil, fmt.Errorf("the service answers %s", resp.Status)
	}
	return nil, answer
}
