package web

import (
	"fmt"
	"net/http"
	"time"

	"coffer/daemon"
	"coffer/machine/catalog"
)

const (
	minUpdateInterval = time.Second      // shortest time between two updates of an open page
	maxUpdateInterval = 30 * time.Second // longest time between them, because texts such as "5 minutes ago" change
)

// backgroundState differs whenever work in the background has a new result.
type backgroundState struct {
	run         *restoreRun
	inventory   *catalog.Inventory
	vaultChecks int
	listings    uint64
}

func (w *Web) background() backgroundState {
	_, vaultChecks := w.vaultChecker.state()
	return backgroundState{w.restorer.last(), w.inventory.last(), vaultChecks, w.config.Listings()}
}

// events streams server-sent events that tell an open page when to reload. The open connection also assures the page
// that this server process is still running.
func (w *Web) events(rw http.ResponseWriter, r *http.Request) error {
	events := w.config.Subscribe(r.Context())
	shown := w.background()
	w.stream(rw, r, w.config.Stop, minUpdateInterval, maxUpdateInterval, func() bool {
		before := shown
		shown = w.background()
		changed := shown != before
		for range len(events) {
			// The kind Changed only says that a file waits for its backup. The next event or maxUpdateInterval shows that.
			e := <-events
			changed = changed || e.Kind != daemon.Changed
		}
		return changed
	})
	return nil
}

// stream notifies the browser of changes with server-sent events. It calls changed() once per interval, and sends an
// event if the result is true. The "longest" parameter sets how long it may stay silent before sending one anyway. It
// returns when the channel is closed or the request or session ends.
func (a *access) stream(
	rw http.ResponseWriter, r *http.Request, stop <-chan struct{}, interval, longest time.Duration, changed func() bool,
) {
	rw.Header().Set("Content-Type", "text/event-stream")
	c := http.NewResponseController(rw)
	send := func(name string) bool {
		_, err := fmt.Fprintf(rw, "event: %s\ndata:\n\n", name)
		return err == nil && c.Flush() == nil
	}
	if !send("hello") {
		return
	}

	tick := time.NewTicker(interval)
	defer tick.Stop()
	for sent := time.Now(); ; {
		select {
		case <-r.Context().Done():
			return
		case <-stop:
			return
		case <-tick.C:
		}

		if !changed() && time.Since(sent) < longest {
			continue
		}
		if !a.signedIn(r) || !send("change") {
			return
		}
		sent = time.Now()
	}
}
