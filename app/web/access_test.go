package web

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
)

func testAccess() *access { return newAccess(9921, zap.NewNop()) }

func requestWith(a *access, cookie string) *http.Request {
	r := httptest.NewRequest("GET", "/", nil)
	r.AddCookie(&http.Cookie{Name: a.cookieName(), Value: cookie})
	return r
}

// TestTokenOnce: a link works once, so links in a history or a log are useless.
func TestTokenOnce(t *testing.T) {
	a, now := testAccess(), time.Now()
	if a.signedIn(requestWith(a, "")) {
		t.Error("an empty cookie works before the first login")
	}

	token := a.newToken(anyUser, now)
	cookie, _ := a.login(token, "", now)
	if len(cookie) < 52 {
		t.Fatalf("got %q", cookie)
	}
	for _, again := range []string{token, strings.ToLower(token), "", cookie, token[:len(token)-1]} {
		if _, refused := a.login(again, "", now); refused != errExpiredLink {
			t.Errorf("%q: %v", again, refused)
		}
	}
	if !a.signedIn(requestWith(a, cookie)) {
		t.Error("the session is not known")
	}
	for _, r := range []*http.Request{requestWith(a, token), requestWith(a, ""), httptest.NewRequest("GET", "/", nil)} {
		if a.signedIn(r) {
			t.Error("somebody else is signed in")
		}
	}

	a.logout()
	if a.signedIn(requestWith(a, cookie)) {
		t.Error("the session outlives the logout")
	}
}

func TestTokenExpiry(t *testing.T) {
	a, now := testAccess(), time.Now()
	if _, refused := a.login(a.newToken(anyUser, now), "", now.Add(tokenTTL)); refused == nil {
		t.Error("an old token opened a session")
	}
	if _, refused := a.login(a.newToken(anyUser, now), "", now.Add(tokenTTL-time.Second)); refused != nil {
		t.Error("a token opened no session")
	}
	a.newToken(anyUser, now.Add(2*tokenTTL))
	if len(a.tokens) != 1 {
		t.Errorf("%d tokens are kept", len(a.tokens))
	}
}

// Another user can hide their identity by closing the connection right after the request.
func TestTokenOfUserNeedsKnownOwner(t *testing.T) {
	a, now := testAccess(), time.Now()
	if _, refused := a.login(a.newToken("1000", now), "", now); refused != errOtherUser {
		t.Errorf("got %v", refused)
	}
}

func TestSessionExpiry(t *testing.T) {
	now := time.Now()
	for _, tt := range []struct {
		name       string
		made, used time.Duration // ago
		want       bool
	}{
		{"in use", sessionMaxAge - time.Hour, time.Minute, true},
		{"idle", sessionIdleTimeout + time.Minute, sessionIdleTimeout + time.Minute, false},
		{"old", sessionMaxAge + time.Minute, time.Minute, false},
	} {
		a := testAccess()
		a.session = session{cookie: "c", started: now.Add(-tt.made), lastUsed: now.Add(-tt.used)}
		if got := a.signedIn(requestWith(a, "c")); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestEachProcessHasOwnNames(t *testing.T) {
	a, b := testAccess(), testAccess()
	if a.host == b.host || a.root == b.root || a.processSecret == b.processSecret {
		t.Errorf("two processes share a value: %s%s %s", a.host, a.root, a.processSecret)
	}
	if got := newHost("darwin"); got != "127.0.0.1" {
		t.Errorf("Safari cannot resolve %q", got)
	}
}
