package service

import (
	"bytes"
	"cmp"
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

	"coffer/daemon"
	"coffer/daemon/service/endpoint"
	"coffer/internal/notify"
	"coffer/machine/checkup"
	"coffer/proxy/objects"
)

// ErrNotRunning is returned when no service is listening on the control socket.
var ErrNotRunning = errors.New("the service is not running")

const (
	responseTimeout = 30 * time.Second // for requests that the service answers at once
	stopTimeout     = 90 * time.Second // running backups write a checkpoint first
	testTimeout     = 5 * time.Minute  // the gateway with the earlier settings finishes its requests first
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
func (c *Client) Status(ctx context.Context) (daemon.Status, error) {
	return call[daemon.Status](ctx, c, responseTimeout, "/status", request{})
}

// Recheck is like [Client.Status], but first has the service repeat its checks up to the given scope.
func (c *Client) Recheck(ctx context.Context, scope checkup.Scope) (daemon.Status, error) {
	return call[daemon.Status](ctx, c, testTimeout, "/recheck", request{Scope: scope})
}

// Pause calls [daemon.Daemon.Pause] in the service.
func (c *Client) Pause(ctx context.Context, length time.Duration) (daemon.Status, error) {
	return call[daemon.Status](ctx, c, responseTimeout, "/pause", request{Pause: length})
}

// Resume calls [daemon.Daemon.Resume] in the service.
func (c *Client) Resume(ctx context.Context) (daemon.Status, error) {
	return call[daemon.Status](ctx, c, responseTimeout, "/resume", request{})
}

// ReloadSettings makes the service read its settings again.
func (c *Client) ReloadSettings(ctx context.Context) (daemon.ReloadResult, error) {
	return call[daemon.ReloadResult](ctx, c, responseTimeout, "/reload", request{})
}

// TestNotify calls [notify.Test] in the service, which may see other files and networks than this process.
func (c *Client) TestNotify(ctx context.Context) ([]notify.Delivery, error) {
	return call[[]notify.Delivery](ctx, c, 2*responseTimeout, "/notify", request{})
}

// MarkIntact calls [daemon.Daemon.MarkIntact] in the service.
func (c *Client) MarkIntact(ctx context.Context, target string) error {
	_, err := call[struct{}](ctx, c, responseTimeout, "/intact", request{Target: target})
	return err
}

// CheckObjects checks the objects of the S3 gateway.
func (c *Client) CheckObjects(ctx context.Context, q endpoint.CheckRequest) (endpoint.Damage, error) {
	return call[endpoint.Damage](ctx, c, math.MaxInt64, "/objects", request{Objects: q})
}

// AbortUploads aborts unfinished uploads to the S3 gateway, and returns their amount.
func (c *Client) AbortUploads(ctx context.Context, q endpoint.AbortRequest) (daemon.Amount, error) {
	return call[daemon.Amount](ctx, c, math.MaxInt64, "/abort", request{Abort: q})
}

// BucketOptions returns the options of a bucket of the S3 gateway.
func (c *Client) BucketOptions(ctx context.Context, bucket string) (objects.BucketOptions, error) {
	return call[objects.BucketOptions](ctx, c, testTimeout, "/options", request{Bucket: bucket})
}

// ChangeBucketOptions stores the new options of a bucket on the gateway's target.
func (c *Client) ChangeBucketOptions(ctx context.Context, q endpoint.OptionsChange) error {
	_, err := call[struct{}](ctx, c, testTimeout, "/change-options", request{Options: q})
	return err
}

// SyncKeys has the service store the S3 gateway's access keys on its target.
func (c *Client) SyncKeys(ctx context.Context) (endpoint.KeysResult, error) {
	return call[endpoint.KeysResult](ctx, c, testTimeout, "/keys", request{})
}

// SyncBackupChoice has the service store on the S3 gateway's target whether and how a bucket is backed up. The settings may
// change, because it first adopts what another computer has stored.
func (c *Client) SyncBackupChoice(ctx context.Context, bucket string) error {
	_, err := call[struct{}](ctx, c, testTimeout, "/backup-choice", request{Bucket: bucket})
	return err
}

// RemoveBucket deletes a bucket of the S3 gateway with all its objects.
func (c *Client) RemoveBucket(ctx context.Context, q endpoint.RemoveRequest) error {
	_, err := call[struct{}](ctx, c, math.MaxInt64, "/remove-bucket", request{Remove: q})
	return err
}

// MoveObjects starts, resumes or cancels a move of the S3 gateway's objects, without waiting for it to finish. If q
// is nil, it only returns the status.
func (c *Client) MoveObjects(ctx context.Context, q *endpoint.MoveRequest) (endpoint.MoveStatus, error) {
	return call[endpoint.MoveStatus](ctx, c, math.MaxInt64, "/move", request{Move: q})
}

// TestEndpoint waits for the S3 gateway to listen, then has the service write and read a test object on the
// gateway's storage target. The test must run in the service, whose environment may lack things that the user's
// shell has, such as an SSH agent.
func (c *Client) TestEndpoint(ctx context.Context) error {
	_, err := call[struct{}](ctx, c, testTimeout, "/endpoint", request{})
	return err
}

// LoginLinks returns fresh login links for the web UI.
func (c *Client) LoginLinks(ctx context.Context) (LoginLinks, error) {
	return call[LoginLinks](ctx, c, responseTimeout, "/login", request{})
}

// Stop stops the service and waits for its process to exit. It returns nil if the service is not running.
func (c *Client) Stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	body, err := c.post(ctx, "/stop", request{})
	if err == nil {
		defer body.Close()
		_, _ = io.Copy(io.Discard, body) // Windows reports the end of the process as an error
		err = ctx.Err()
	}
	if err != nil && !errors.Is(err, ErrNotRunning) {
		return fmt.Errorf("stopping the service: %w", err)
	}
	return nil
}

// Backup calls [daemon.Daemon.Backup] in the service and returns the final event of each backup. If fn is not nil, it
// receives every event as it arrives.
func (c *Client) Backup(
	ctx context.Context, q daemon.BackupRequest, fn func(daemon.Event),
) (last []daemon.Event, err error) {
	body, err := c.post(ctx, "/backup", request{Backup: q})
	if err != nil {
		return nil, err
	}
	defer body.Close()

	for dec := json.NewDecoder(body); ; {
		var e daemon.Event
		if err := dec.Decode(&e); err == io.EOF { // an answer that is cut off ends with io.ErrUnexpectedEOF
			return last, nil
		} else if err != nil {
			return last, cmp.Or(ctx.Err(), fmt.Errorf("the service stopped before the backup finished: %w", err))
		}
		if e.Final() {
			last = append(last, e)
		}
		if fn != nil {
			fn(e)
		}
	}
}

// call sends a request and decodes the JSON response, timing out after limit.
func call[T any](ctx context.Context, c *Client, limit time.Duration, path string, q request) (response T, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	body, err := c.post(ctx, path, q)
	if err != nil {
		return response, err
	}
	defer body.Close()
	if err := json.NewDecoder(body).Decode(&response); err != nil {
		return response, fmt.Errorf("reading the service's response: %w", err)
	}
	return response, nil
}

// post sends a request and returns the body of a successful response.
func (c *Client) post(ctx context.Context, path string, q request) (io.ReadCloser, error) {
	raw, _ := json.Marshal(q) // never fails for this type
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://cofferd"+path, bytes.NewReader(raw))
	if err != nil {
		return nil, err
	}

	resp, err := c.http.Do(req)
	switch {
	case isNotRunning(err):
		return nil, ErrNotRunning
	case err != nil:
		return nil, fmt.Errorf("contacting the service: %w", err)
	case resp.StatusCode == http.StatusOK:
		return resp.Body, nil
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusForbidden {
		return nil, ErrNotOwner
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxBody))
	return nil, errors.New(cmp.Or(strings.TrimSpace(string(text)), resp.Status))
}
