package web

import (
	"fmt"
	"net/http"
	"time"

	"coffer/daemon"
)

const (
	liveEvery   = time.Second      // shortest time between two updates of an open page
	liveRefresh = 30 * time.Second // longest time between them, because texts such as "5 minutes ago" change
)

// events tells an open page when to reload. While the stream is open, the page also knows that this process runs.
func (w *Web) events(rw http.ResponseWriter, r *http.Request) error {
	events := w.c.Service.Subscribe(r.Context())
	rw.Header().Set("Content-Type", "text/event-stream")
	c := http.NewResponseController(rw)
	send := func(name string) bool {
		_, err := fmt.Fprintf(rw, "event: %s\ndata:\n\n", name)
		return err == nil && c.Flush() == nil
	}
	if !send("hello") {
		return nil
	}
	tick := time.NewTicker(liveEvery)
	defer tick.Stop()
	changed, sent := false, time.Now()
	for {
		select {
		case <-r.Context().Done():
			return nil
		case <-w.c.Stop:
			return nil
		case e := <-events:
			changed = changed || e.Kind != daemon.Changed
		case <-tick.C:
			if !changed && time.Since(sent) < liveRefresh {
				continue
			}
			if !w.access.signedIn(r) || !send("change") {
				return nil
			}
			changed, sent = false, time.Now()
		}
	}
}
