package web

import (
	"net/http"
	"strings"
	"sync"
	"time"
)

// IdleLimit is the timeout for a flow with no user activity and no work in progress.
const IdleLimit = time.Hour

// idleTimer calls a function when nothing has been active for some time.
type idleTimer struct {
	limit time.Duration

	mu     sync.Mutex
	active int
	timer  *time.Timer
}

func newIdleTimer(limit time.Duration, idle func()) *idleTimer {
	return &idleTimer{limit: limit, timer: time.AfterFunc(limit, idle)}
}

// suspend suspends the timer until the matching call to resume.
func (t *idleTimer) suspend() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active++
	t.timer.Stop()
}

// resume balances a call to suspend. The last one restarts the timer from zero.
func (t *idleTimer) resume() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active--
	if t.active == 0 {
		t.timer.Reset(t.limit)
	}
}

// trackActivity suspends the timer during user-initiated requests. Requests made by scripts do not count as activity.
func (t *idleTimer) trackActivity(next http.Handler) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		// Browsers send the destination "empty" with the requests of scripts.
		polls := strings.HasSuffix(r.URL.Path, "/events") || r.URL.Path == "/flow/live"
		if !polls && r.Header.Get("Sec-Fetch-Dest") != "empty" {
			t.suspend()
			defer t.resume()
		}
		next.ServeHTTP(rw, r)
	})
}
