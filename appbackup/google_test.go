package appbackup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
)

func TestGooglePassesCheckDrive(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		files := newCloud()
		files.listingLag = lagBy(time.Minute)
		g := newFakeGoogle(files)
		g.pageSize = 460
		g.perSecond = 200
		g.cutAfter = 2 << 20

		must(t, CheckDrive(t.Context(), g.drive()))
		if left := files.named(""); len(left) > 0 || g.limited == 0 {
			t.Errorf("%d files are left, and the rate limit has refused %d requests", len(left), g.limited)
		}
	})
}

// Only real connections show how net/http treats the status 308 and a broken upload.
func TestGoogleOverHTTP(t *testing.T) {
	need.Slow(t)
	g := newFakeGoogle(newCloud())
	g.cutAfter = 900_000
	server := httptest.NewServer(g)
	defer server.Close()
	drive := GoogleDrive(g.token).(*googleDrive)
	drive.origin = server.URL

	old, key := firstPhone(t, drive, nil)
	old.addFile("video", randomText(1<<20))
	must(t, old.backUpChat("tuesday"))
	wantFiles(t, nextPhone(t, drive, nil, key, "tuesday"), old.files())
}

func TestGoogleKeepsTokenFromOtherServers(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("another server has received a request")
	}))
	defer other.Close()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", other.URL+"/upload")
	}))
	defer server.Close()

	drive := GoogleDrive(func(context.Context, string) (string, error) { return "token", nil }).(*googleDrive)
	drive.origin = server.URL
	if _, err := drive.Put(t.Context(), "pack", randomBytes(googleResumableBytes+1)); err == nil {
		t.Error("the upload has succeeded")
	}
}

func TestGoogleResumesUploads(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		g := newFakeGoogle(newCloud())
		g.cutAfter = 300 << 10
		data := randomBytes(4 << 20)
		id, err := g.drive().Put(t.Context(), "pack", data)
		must(t, err)

		stored, err := g.drive().Get(t.Context(), id, 0, int64(len(data)))
		must(t, err)
		if !bytes.Equal(stored, data) || g.received > len(data)*5/4 {
			t.Errorf("sent %d bytes for %d, or stored other ones", g.received, len(data))
		}

		// No block ever arrives.
		g.cutAfter = 1000
		_, err = g.drive().Put(t.Context(), "pack", data)
		if err == nil || isPermanent(err) || strings.Contains(err.Error(), "secret") {
			t.Errorf("a hopeless upload ends with %v", err)
		}
	})
}

func TestGoogleRenewsTokens(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		g := newFakeGoogle(newCloud())
		drive := g.drive()
		var cached string // by the sign-in library
		var failure error
		renewals := 0
		drive.newToken = func(ctx context.Context, rejected string) (string, error) {
			if rejected != cached {
				return cached, nil
			}
			if failure != nil {
				return "", failure
			}
			renewals++
			cached, _ = g.token(ctx, rejected)
			return cached, nil
		}

		p, key := firstPhone(t, drive, nil)
		time.Sleep(day)
		must(t, p.backUpChat("tuesday"))
		if renewals != 2 {
			t.Errorf("the app has renewed %d tokens on two days", renewals)
		}

		time.Sleep(day)
		failure = errNoNetwork
		wantCode(t, p.backUpChat("wednesday"), ErrOffline, "access token")
		failure = fmt.Errorf("%w: signed out", ErrDenied)
		wantCode(t, p.backUpChat("wednesday"), ErrDenied, "signed out")
		failure = nil
		nextPhone(t, drive, nil, key, "tuesday")

		drive.newToken = func(context.Context, string) (string, error) { return "revoked", nil }
		time.Sleep(day)
		_, err := p.Find(t.Context())
		wantCode(t, err, ErrDenied, "401")
	})
}

// The old account's token stays valid when the user switches to another one.
func TestGoogleAsksForTokenInEachCall(t *testing.T) {
	first, second := newFakeGoogle(newCloud()), newFakeGoogle(newCloud())
	first.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		_, own := first.tokens[strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")]
		if !own {
			second.ServeHTTP(w, r)
		}
		return !own
	}
	drive := first.drive()
	p, key := firstPhone(t, drive, nil)

	asked := 0
	drive.newToken = func(ctx context.Context, rejected string) (string, error) {
		asked++
		return second.token(ctx, rejected)
	}
	must(t, p.Move(t.Context()))
	must(t, p.backUpChat("tuesday"))
	nextPhone(t, second.files, nil, key, "tuesday")
	if asked != 2 {
		t.Errorf("two calls have asked for %d tokens", asked)
	}
}

func TestGoogleWithoutDriveAPI(t *testing.T) {
	g := newFakeGoogle(newCloud())
	g.intercept = func(w http.ResponseWriter, _ *http.Request) bool {
		writeGoogleError(w, http.StatusForbidden, "accessNotConfigured")
		return true
	}
	_, err := newPhone(t, g.drive(), nil).Find(t.Context())
	wantCode(t, err, ErrFailed, "accessNotConfigured")
	wantCode(t, CheckDrive(t.Context(), g.drive()), ErrFailed, "accessNotConfigured")
}

func TestImitationRejectsUnknownFields(t *testing.T) {
	drive := newFakeGoogle(newCloud()).drive()
	for path, valid := range map[string]bool{
		"files?spaces=appDataFolder&alt=json&prettyPrint=false":           true,
		"files?spaces=appDataFolder&fields=files(id,+size),nextPageToken": true,
		"files?spaces=appDataFolder&fields=files(id,fileSize)":            false,
		"files?spaces=appDataFolder&fields=id":                            false,
		"files?spaces=appDataFolder&maxResults=5":                         false,
		"about?fields=storageQuota/limit":                                 true,
		"about":                                                           false,
	} {
		if err := drive.getJSON(t.Context(), "/drive/v3/"+path, new(object)); (err == nil) != valid {
			t.Errorf("%s: %v", path, err)
		}
	}

	if _, err := drive.uploadMultipart(t.Context(), []byte(`{"title":"a","parents":["appDataFolder"]}`), nil); err == nil {
		t.Error("unknown metadata was accepted")
	}
}

func TestGoogleErrors(t *testing.T) {
	for _, c := range []struct {
		status int
		reason string // "": the answer is a web page
		want   error  // nil: a temporary error
	}{
		{http.StatusNotFound, "notFound", fs.ErrNotExist},
		{http.StatusNotFound, "", nil},
		{http.StatusForbidden, "storageQuotaExceeded", ErrFull},
		{http.StatusForbidden, "quotaExceeded", ErrFull},
		{http.StatusTooManyRequests, "quotaExceeded", nil},
		{http.StatusForbidden, "accessNotConfigured", ErrFailed},
		{http.StatusForbidden, "insufficientPermissions", ErrDenied},
		{http.StatusForbidden, "userRateLimitExceeded", nil},
		{http.StatusForbidden, "dailyLimitExceeded", nil},
		{http.StatusForbidden, "", nil},
		{http.StatusUnauthorized, "authError", ErrDenied},
		{http.StatusServiceUnavailable, "backendError", nil},
	} {
		withFakeClock(t, func(t *testing.T) {
			g := newFakeGoogle(newCloud())
			g.intercept = func(w http.ResponseWriter, _ *http.Request) bool {
				if c.reason == "" {
					http.Error(w, "<html>", c.status)
				} else {
					writeGoogleError(w, c.status, c.reason)
				}
				return true
			}

			_, err := g.drive().Get(t.Context(), "id", 0, 1)
			temporary := err != nil && !isPermanent(err)
			if c.want == nil && !temporary || c.want != nil && !errors.Is(err, c.want) {
				t.Errorf("%d %s: got %v, want %v", c.status, c.reason, err, c.want)
			}
		})
	}
}

// Each of these answers would lose data if the adapter took it for a success, or for a permanent failure.
func TestGoogleBadResponses(t *testing.T) {
	for name, mishap := range map[string]func(*fakeGoogle, http.ResponseWriter, *http.Request) bool{
		"a page fails": func(_ *fakeGoogle, w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Query().Has("pageToken") {
				writeGoogleError(w, http.StatusInternalServerError, "internalError")
			}
			return r.URL.Query().Has("pageToken")
		},
		"a listing is incomplete": func(_ *fakeGoogle, w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Query().Has("spaces") {
				writeJSON(w, http.StatusOK, object{"incompleteSearch": true, "files": []object{}})
			}
			return r.URL.Query().Has("spaces")
		},
		"a session expires": func(g *fakeGoogle, w http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodPut {
				writeGoogleError(w, http.StatusNotFound, "notFound")
			}
			return r.Method == http.MethodPut
		},
		"a file is too short": func(_ *fakeGoogle, w http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodPut {
				writeJSON(w, http.StatusOK, object{"id": "short", "size": "7"})
			}
			return r.Method == http.MethodPut
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T) {
				g := newFakeGoogle(newCloud())
				p, key := firstPhone(t, g.drive(), nil)
				happened := false
				g.intercept = func(w http.ResponseWriter, r *http.Request) bool {
					if happened {
						return false
					}
					happened = mishap(g, w, r)
					return happened
				}

				p.addFile("video", randomText(600_000))
				must(t, p.backUpChat("tuesday"))
				wantFiles(t, nextPhone(t, g.drive(), nil, key, "tuesday"), p.files())
				if !happened {
					t.Error("nothing has gone wrong")
				}
			})
		})
	}
}

func TestGoogleFreeSpace(t *testing.T) {
	files := newCloud()
	g := newFakeGoogle(files)
	if free, err := g.drive().Free(t.Context()); free != math.MaxInt64 || err != nil {
		t.Errorf("without a quota, %d bytes are free: %v", free, err)
	}

	p, _ := firstPhone(t, g.drive(), nil)
	files.setFreeSpace(4 << 20)
	p.addFile("video", randomText(5<<20))
	wantCode(t, p.backUpChat("tuesday"), ErrFull)
	wantMissing(t, p, "video")
	if g.received > 0 {
		t.Errorf("%d bytes of a video that cannot fit were sent", g.received)
	}

	files.setFreeSpace(6 << 20)
	must(t, p.backUpChat("wednesday"))
	wantMissing(t, p)
}
