package endpoint

import (
	"context"
	"strings"
	"testing"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/proxy"
	"coffer/upstream"
)

// A failure stays until a request shows that its cause is gone.
func TestEndpointHealth(t *testing.T) {
	target := &machine.Target{Target: config.Target{Name: "cloud", URL: "https://s3.example.org/bucket"}}
	h := new(health)
	h.recordPort(nil)

	for _, step := range []struct {
		what    string
		note    func(proxy.Result)
		result  proxy.Result
		want    string
		refused bool // the problem is shown at once
	}{
		{"a cancelled look", h.recordInternal, proxy.Result{Err: context.Canceled}, "is starting", false},
		{"the first look", h.recordInternal, proxy.Result{}, "works", false},
		{"a look while offline", h.recordInternal, proxy.Result{Err: upstream.ErrUnavailable}, "is offline", false},
		{"a write while offline", h.recordRequest, proxy.Result{Write: true, Err: upstream.ErrUnavailable}, "offline", true},
		{"a look while online", h.recordInternal, proxy.Result{}, "works", false},
		{"a write to a full target", h.recordRequest, proxy.Result{Write: true, Err: upstream.ErrFull}, "is full", true},
		{"a look at a full target", h.recordInternal, proxy.Result{}, "is full", true},
		{"a read from a full target", h.recordRequest, proxy.Result{}, "is full", true},
		{"a write with room", h.recordRequest, proxy.Result{Write: true}, "works, last write", false},
	} {
		step.note(step.result)
		status, problems := h.status(target), h.problems(target)
		if !strings.Contains(status.String(), step.want) {
			t.Errorf("after %s, the endpoint %v, want %q", step.what, status, step.want)
		}

		failing := status.State == daemon.EndpointFailing
		atOnce := len(problems) > 0 && problems[0].After == 0
		if failing != (len(problems) > 0) || atOnce != step.refused {
			t.Errorf("after %s, the problems are %+v", step.what, problems)
		}
	}
}
