package endpoint

import (
	"context"
	"errors"
	"strings"
	"testing"

	"coffer/daemon"
	"coffer/machine"
	"coffer/proxy"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// A failure stays until a request shows that its cause is gone.
func TestEndpointHealth(t *testing.T) {
	target := &machine.Target{Name: "cloud", URL: "https://s3.example.org/bucket"}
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
			t.Errorf("after %s, the gateway %v, want %q", step.what, status, step.want)
		}

		failing := status.State == daemon.EndpointFailing
		atOnce := len(problems) > 0 && problems[0].After == 0
		if failing != (len(problems) > 0) || atOnce != step.refused {
			t.Errorf("after %s, the problems are %+v", step.what, problems)
		}
	}
}

// wantState checks the state of the gateway in the status and in the metrics.
func (h *host) wantState(want string) *daemon.EndpointHealth {
	h.t.Helper()
	health := h.runner.Health(h.Machine().Settings)
	if health.State != want {
		h.t.Fatalf("the gateway %v, want the state %q", health, want)
	}
	for _, state := range daemon.EndpointStates {
		if got := h.gauge("coffer_s3_state", state); (got == 1) != (state == want) {
			h.t.Errorf("the metric of the state %q is %v while the gateway %v", state, got, health)
		}
	}
	return health
}

// gauge returns the value of a gauge that has the label value, or no labels.
func (h *host) gauge(name, label string) float64 {
	h.t.Helper()
	families, err := h.metrics.Gather()
	testfiles.Must(h.t, err)
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == name && (len(m.GetLabel()) == 0 || m.GetLabel()[0].GetValue() == label) {
				return m.GetGauge().GetValue()
			}
		}
	}
	h.t.Fatalf("there is no metric %s{%s}", name, label)
	return 0
}

func TestStandby(t *testing.T) {
	h := startHost(t)
	h.wantState(daemon.EndpointWorking)

	e, err := h.runner.current()
	testfiles.Must(t, err)
	c, err := readClaims(t.Context(), e.target)
	testfiles.Must(t, err)
	c.local.claim = claim{Format: claimFormat, Number: 9, ID: "other", Machine: "other", Host: "spare"}
	testfiles.Must(t, c.put(t.Context()))

	if err := h.runner.Test(t.Context()); !errors.Is(err, ErrOtherEndpoint) {
		t.Errorf("the test ends with %v", err)
	}
	health := h.wantState(daemon.EndpointStandby)
	if want := `is on standby: the computer "spare" serves its objects`; health.Owner != "spare" || health.String() != want {
		t.Errorf("the gateway %v, and its owner is %q", health, health.Owner)
	}
}
