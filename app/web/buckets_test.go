package web

import (
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/app/gateway"
	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// gatewayStates are the states of [site.setGateway], with their headlines.
var gatewayStates = map[string]string{
	"working":    "The S3 gateway is working",
	"empty":      "The S3 gateway is working",
	"starting":   "The S3 gateway is starting",
	"rebuilding": "The S3 gateway is rebuilding its index",
	"moving":     "Apps can only read for now",
	"expiring":   "The S3 gateway needs attention",
	"expired":    "Apps cannot connect to the S3 gateway",
	"full":       "The S3 gateway is not working",
	"unplugged":  "The S3 gateway is not working",
	"standby":    "The S3 gateway is on standby",
	"damaged":    "The S3 gateway needs you",
}

// configureGateway gives the site's machine the settings that [site.setGateway] describes.
func (s *site) configureGateway() {
	file, secret := s.Machine().File, filepath.Join(s.dir, "secret")
	testfiles.Must(s.t, os.WriteFile(secret, []byte("password"), 0o600))
	testfiles.Must(s.t, config.Edit(file, func(c *config.Settings) {
		c.S3.Listen = "0.0.0.0:9421"
		c.S3.TLSCert = "/etc/tls/fullchain.pem"
		c.S3.TLSKey = "/etc/tls/privkey.pem"
	}))
	testfiles.Must(s.t, config.Add(file, &config.Settings{
		Folders: []config.Folder{{Bucket: "nextcloud"}, {Bucket: "forgejo"}},
		S3: config.S3{Keys: []config.S3Key{
			{AccessKey: "admin", SecretFile: secret},
			{AccessKey: "photo-frame", SecretFile: secret, Buckets: []string{"nextcloud"}, Rights: "read"},
			{AccessKey: "nextcloud", SecretFile: secret, Buckets: []string{"nextcloud"}},
			{AccessKey: "forgejo", SecretFile: secret, Buckets: []string{"forgejo"}},
		}},
	}))
	if reloaded := s.ReloadSettings(); reloaded.Error != "" {
		s.t.Fatal(reloaded.Error)
	}
}

// setGateway puts the fake service's gateway into one of the gatewayStates.
func (s *site) setGateway(state string) {
	now := time.Now()
	st := fakeStatus("ok", now)
	st.Targets[1].Name = "Backblaze"
	st.Folders = append(st.Folders,
		daemon.FolderStatus{Name: "/s3/nextcloud", Saved: now.Add(-2 * time.Minute), Bytes: 212e9},
		daemon.FolderStatus{Name: "/s3/forgejo", Saved: now.Add(-2 * time.Minute), Bytes: 84e8})
	h := &daemon.EndpointHealth{
		State: daemon.EndpointWorking, Target: "Backblaze", Counted: true,
		Certificate: &daemon.EndpointCertificate{Host: "s3.example.org", Expires: now.AddDate(0, 0, 71)},
		Buckets: []daemon.BucketStatus{
			{Name: "build-cache", Objects: daemon.Amount{Count: 6140, Bytes: 31e9}, LastWrite: now},
			{Name: "forgejo", BackedUp: true, Objects: daemon.Amount{Count: 12957, Bytes: 84e8}, LastWrite: now.Add(-18 * time.Minute)},
			{Name: "nextcloud", BackedUp: true, Objects: daemon.Amount{Count: 184302, Bytes: 212e9}, LastWrite: now.Add(-4 * time.Minute)},
		},
	}
	st.Endpoint, st.EndpointHealth = "https://s3.example.org:9421", h

	fail := func(kind problem.Kind, state, reason string, hint advice.Hint) {
		h.State, h.Error = state, reason
		st.AddProblem(problem.Problem{Kind: kind, Hint: hint}.WithReason("The S3 gateway is not working", reason))
	}
	switch state {
	case "empty":
		h.Buckets, h.Certificate = nil, nil
	case "starting":
		h.State, h.Buckets = daemon.EndpointStarting, nil
	case "rebuilding":
		h.State, h.Buckets = daemon.EndpointRebuilding, nil
		h.Rebuild = &daemon.EndpointRebuild{Done: 24000, Total: 200000}
	case "moving":
		h.ReadOnly = true
	case "expiring":
		st.Problems.Warn(problem.Certificate, advice.Say("Renew it."), "the S3 gateway's certificate expires on Friday")
	case "expired":
		h.Certificate.Expires = now.Add(-time.Hour)
		fail(problem.Certificate, daemon.EndpointFailing, "its certificate expired", nil)
	case "full":
		fail(problem.Endpoint, daemon.EndpointFailing, `"Backblaze" is full`, advice.Say("Free some space there.").Do("Test it", action.EnableEndpoint))
	case "unplugged":
		h.Target, st.Targets[0].Online = "Backup", false
	case "standby":
		h.Buckets = nil
		fail(problem.Endpoint, daemon.EndpointStandby, `the computer "nas" serves its objects`,
			advice.Do("To turn off the gateway here", action.DisableEndpoint).Do("To take over its objects", action.EnableEndpoint))
	case "damaged":
		st.Problems.Fail(problem.Objects, errors.New("objects of the S3 gateway are lost or damaged"), advice.Do("To list them", action.CheckQuickly))
	}

	traffic := daemon.Traffic{Since: now.AddDate(0, 0, -9), LastUsed: map[string]time.Time{"nextcloud": now, "photo-frame": now.Add(-40 * time.Minute)}}
	byHourOfDay := []int64{52, 41, 39, 148, 171, 43, 46, 79, 164, 289, 362, 394, 331, 272, 348, 305, 261, 238, 192, 224, 275, 246, 153, 88}
	for i := range 24 {
		start := now.Truncate(time.Hour).Add(time.Duration(i-23) * time.Hour)
		n := 10 * byHourOfDay[start.Hour()]
		traffic.Hours = append(traffic.Hours, daemon.TrafficHour{Start: start, Requests: n, Received: 80e3 * n, Sent: 240e3 * n})
	}
	traffic.Hours[11].Failed = 9
	traffic.Hours[11].CacheHits, traffic.Hours[12].CacheMisses = 879, 121

	s.fakeService.mu.Lock()
	defer s.fakeService.mu.Unlock()
	s.status, s.traffic = st, traffic
}

func TestBucketsPageShowsHitRate(t *testing.T) {
	s := emptySite(t)
	s.configureGateway()
	s.setGateway("working")
	if _, page := s.get(t, s.client(t), "/buckets"); !strings.Contains(page, "Read from cache</dt><dd>87%") {
		t.Errorf("the hit rate is missing from\n%s", page)
	}
}

// The Buckets page and its entry on the overview are green only while clients can read and write.
func TestGatewayVerdicts(t *testing.T) {
	s := emptySite(t)
	c := s.client(t)
	if _, page := s.get(t, c, "/"); strings.Contains(page, "/buckets") {
		t.Error("the overview links to a gateway that is off")
	}

	s.configureGateway()
	for state, headline := range gatewayStates {
		s.setGateway(state)
		_, page := s.get(t, c, "/buckets")
		_, overview := s.get(t, c, "/")
		if !strings.Contains(page, headline+"</h1>") || !strings.Contains(overview, "<b>"+headline+"</b>") {
			t.Errorf("%s: want %q in\n%s\n%s", state, headline, page, overview)
		}
		if green := strings.Contains(page, `data-state="ok"`); green != (state == "working" || state == "empty") {
			t.Errorf("%s: green = %v", state, green)
		}

		// The access keys name buckets, but only a working gateway knows that they are missing.
		if strings.Contains(page, "Does not exist") != (state == "empty") || strings.Contains(page, "No buckets yet") {
			t.Errorf("%s: the page is wrong about having buckets", state)
		}
	}
}

// Root's service shows commands, and accepts no change from the browser. Neither does a session that is no longer recent.
func TestBucketChangesNeedTheOwner(t *testing.T) {
	s := emptySite(t)
	s.configureGateway()
	s.setGateway("working")
	refuses := func(u *user) {
		before := s.state()
		revoked := u.post("/buckets/revoke", "name", "nextcloud", "key", "nextcloud")
		switched := u.post("/buckets/bucket", "name", "nextcloud", "backup", "no")
		shown := u.post("/flow/start?arg=nextcloud", "flow", "s3 env")
		if revoked.Code != http.StatusForbidden || switched.Code != http.StatusForbidden || shown.Code != http.StatusForbidden || s.state() != before {
			u.t.Errorf("got the statuses %d, %d and %d, and the state\n%s", revoked.Code, switched.Code, shown.Code, s.state())
		}
	}

	flows := gateway.Offers(s.Machine().File)
	_, root := s.serveFlows(t, 0, flows...)
	root.get("/buckets/bucket?name=nextcloud")
	root.checkText("sudo coffer s3 env --key nextcloud", "sudo coffer s3 key remove photo-frame", "sudo coffer s3 key add --bucket nextcloud",
		"sudo coffer s3 add nextcloud --no-backup", "!forgejo", "!Revoke this key", `!name="flow"`)
	refuses(root)

	inBubble(t, "old session", func(t *testing.T) {
		_, u := s.serveFlows(t, ordinaryUser, flows...)
		time.Sleep(flowWindow)
		refuses(u)
	})
}

// The overview offers both answers for a bucket whose backup is undecided, and each is stored.
func TestOverviewAsksAboutBucket(t *testing.T) {
	for button, on := range map[string]bool{"Back up the bucket": true, "Keep one copy": false} {
		s := emptySite(t)
		s.configureGateway()
		hint := advice.Do("Back it up", action.BackUpBucket.For("films")).Do("Otherwise", action.SkipBucketBackup.For("films"))
		s.fakeService.status.Problems.Fail(problem.Omission, errors.New("a bucket is not backed up"), hint)
		s.fakeService.status.Headline = daemon.Verdict(&s.fakeService.status)
		_, u := s.serveFlows(t, ordinaryUser)
		u.get("/")
		u.post(html.UnescapeString(u.find(`formaction="[^"]*(/buckets/bucket[^"]+)">` + button)))

		settings, err := config.Load(s.Machine().File)
		testfiles.Must(t, err)
		if settings.BacksUpBucket("films") != on || settings.DeclinesBucket("films") == on {
			t.Errorf("after %q, the settings are %+v", button, settings)
		}
	}
}

// A bucket without a key of its own has only the settings of a more powerful one to offer.
func TestBucketPageWarnsOfSharedKey(t *testing.T) {
	s := emptySite(t)
	s.configureGateway()
	s.setGateway("working")
	_, u := s.serveFlows(t, ordinaryUser, gateway.Offers(s.Machine().File)...)
	u.get("/buckets/bucket?name=build-cache")
	u.checkText("<code>admin</code>", "not limited to this bucket")
	u.get("/buckets/bucket?name=nextcloud")
	u.checkText("!not limited to this bucket")
}

// A flow returns only to a view of the web UI.
func TestOrigin(t *testing.T) {
	for from, want := range map[string]string{
		"/password": "/password", "/buckets/bucket?name=a": "/buckets/bucket?name=a", "/buckets/../../x": "",
		"https://example.org/password": "/password", "//example.org": "", "*": "", "": "", "/nothing": "",
	} {
		r := &http.Request{PostForm: url.Values{"from": {from}}}
		if got := originOf(r).Link; got != want {
			t.Errorf("%q leads to %q, want %q", from, got, want)
		}
	}
}

// copyable returns what the Copy button beside the selected element copies.
func (u *keyboardUser) copyable(selector string) string {
	return u.value(fmt.Sprintf(`document.querySelector(%q + " + [data-copy]:not([hidden])").previousElementSibling.textContent`, selector))
}

// clickLive leaves the screen through a control that an update of the page may replace, and so take the focus from.
func (u *keyboardUser) clickLive(selector string) {
	u.t.Helper()
	testuser.Eventually(u.t, selector, func() bool {
		return u.value(fmt.Sprintf(`{
			const control = document.querySelector(%q);
			window.before = !!control;
			control?.click();
			String(!!control);
		}`, selector)) == "true"
	})
}

// signInWithBrowser opens the web UI of the running service.
func (m *testMachine) signInWithBrowser(b *tab, prefix string) *keyboardUser {
	p := newKeyboardUser(m.t, b, prefix)
	link, _ := m.open()
	p.navigate(link)
	p.waitForScreen("", "Where the copies are")
	return p
}

// Without a terminal, a user turns the gateway on, adds a bucket, connects real clients to it and revokes a key. Then the
// certificate expires.
func TestBucketsInChromium(t *testing.T) {
	need.Programs(t, "/usr/bin/aws", "/usr/bin/rclone")
	c, _ := runningService(t)
	b := newTab(t)
	p := c.signInWithBrowser(b, "buckets")
	address := testuser.FreeAddress(t)

	p.choose("Settings")
	p.waitForScreen("", "Let apps such as Nextcloud")
	b.press(`[value="s3 on"]`)
	p.waitForScreen("1-port", "Turn on the S3 gateway")
	p.send(strings.TrimPrefix(address, "127.0.0.1:"))
	p.waitForScreen("", "The S3 gateway is on")
	p.choose("Go to Buckets")
	p.waitForScreen("", "No buckets yet")

	p.takeSuggestion("Add a bucket")
	p.waitForScreen("", "Name the bucket")
	p.send("letters")
	p.waitForScreen("2-backup", "Back up letters as well?")
	p.takeSuggestion("Yes")
	p.waitForScreen("3-secret", "letters is ready")
	secret := p.copyable(".secret div:last-child code")
	p.choose("Done")

	// Neither the creation of the bucket nor its backup counts as a use of the key.
	p.waitForScreen("", "Nothing to save so far")
	p.clickLive("a.bucket")
	p.waitForScreen("", "Not used since")

	p.choose("rclone")
	p.waitForScreen("", "rclone.conf")
	c.Write("rclone.conf", strings.Replace(p.copyable("pre"), "SECRET", secret, 1))
	testfiles.Must(t, os.Chmod(c.Path("rclone.conf"), 0o644))
	rclone := func(command string) (output string, ok bool) {
		out, problems, status := c.Run("sh", "-c", "rclone --config rclone.conf --retries 1 --low-level-retries 1 "+command)
		return out + problems, status == 0
	}
	if out, ok := rclone("copy docs coffer:letters"); !ok {
		t.Fatal(out)
	}

	p.choose("aws")
	p.waitForScreen("", "Used just now")
	if out := c.Sh(p.copyable("pre")); !strings.Contains(out, " 10 letter") {
		t.Errorf("aws lists %q", out)
	}
	b.open("/buckets")
	p.waitForScreen("4-working", "10 B in 1 object")
	if got := p.value(`[...document.querySelectorAll(".traffic dd")].slice(1, 3).map((e) => e.innerText).join()`); got != "0,10 B" {
		t.Errorf("the failures and uploads are %q", got)
	}

	b.open("/buckets/bucket?name=letters")
	p.choose("Show the secret key")
	p.waitForScreen("", secret)
	p.choose("Done")
	p.waitForScreen("", "Access keys")
	p.choose("Add an access key")
	p.waitForScreen("", "Name the access key")
	p.send("reader")
	p.waitForScreen("", "What may reader do?")
	p.choose("Only read")
	p.waitForScreen("", "The access key is ready")
	asReader := " --s3-access-key-id reader --s3-secret-access-key " + p.copyable(".secret div:last-child code")
	p.choose("Done")
	p.waitForScreen("", "Only reads")

	p.goTo("Revoke")
	p.keys("\r")
	p.choose("Revoke this key")
	p.waitForScreen("", "The access key no longer works")
	if out, ok := rclone("cat coffer:letters/letter"); ok || !strings.Contains(out, "403") {
		t.Errorf("the revoked key gives %q", out)
	}
	if out, _ := rclone("cat coffer:letters/letter" + asReader); out != "Dear Anna\n" {
		t.Errorf("the other key gives %q", out)
	}
	if out, ok := rclone("deletefile coffer:letters/letter" + asReader); ok {
		t.Errorf("a key that may only read has deleted an object: %s", out)
	}

	b.open("/buckets/bucket?name=letters")
	p.waitForScreen("", "for this bucket were refused")
	p.goTo("Back up this bucket")
	p.keys("\r")
	p.wait(`document.querySelector("#backup[aria-checked=false]")`)
	c.WaitForOutput(0, `The bucket "letters" is not backed up`, "coffer", "status")

	// An open page notices when the certificate changes.
	install := func(until time.Time) {
		cert, key := testfiles.Certificate(t, time.Now().AddDate(0, 0, -30), until, "localhost")
		testuser.New(t).Sh(fmt.Sprintf("install -m 600 -o %s %s %s %s", nobody, cert, key, c.Home))
	}
	const reload = "kill -HUP $(cat .service.pid)"
	b.open("/buckets")
	install(time.Now().Add(-time.Minute))
	c.Sh(`sed -i 's|^\[s3\]$|&\ntls_cert = "~/tls.crt"\ntls_key = "~/tls.key"|' .config/coffer/coffer.toml; ` + reload)
	p.waitForScreen("", "Apps cannot connect to the S3 gateway")
	install(time.Now().AddDate(0, 0, 60))
	c.Sh(reload)
	p.waitForScreen("", "Valid until")
	if out, _ := rclone("cat coffer:letters/letter --ca-cert tls.crt --s3-endpoint " + p.copyable(".hero code") + asReader); out != "Dear Anna\n" {
		t.Errorf("at the new address, rclone gets %q", out)
	}

	b.open("/activity")
	p.waitForScreen("", "The secret of an access key was shown in a browser")
	if log := c.Read(".service.log"); strings.Contains(log, secret) {
		t.Errorf("the log contains the secret key:\n%s", log)
	}

	b.open("/settings")
	b.press(`[value="s3 off"]`)
	p.waitForScreen("", "Turn the S3 gateway off?")
	p.choose("Turn it off")
	p.waitForScreen("", "The S3 gateway is off")
}
