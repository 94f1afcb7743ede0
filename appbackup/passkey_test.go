package appbackup

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/webauthn"
	"github.com/chromedp/chromedp"

	"coffer/keyring"
	"coffer/test/need"
)

func TestPasskeys(t *testing.T) {
	ctx := t.Context()
	drive := newCloud()
	first, second := randomBytes(32), randomBytes(32)
	p := newPhone(t, drive, nil)
	wantCode(t, p.TurnOnWithPasskey(ctx, "first", make([]byte, 32)), ErrInput)
	wantCode(t, p.TurnOnWithPasskey(ctx, "not base64", first), ErrInput)
	must(t, p.TurnOnWithPasskey(ctx, "first", first))
	must(t, p.backUpChat("monday"))
	if !p.status().PasskeyOnly() {
		t.Error("Status does not warn of a passkey as the only unlock method")
	}
	wantCode(t, p.RemovePasskey(ctx, "first"), ErrInput, "nothing else")

	must(t, p.AddPasskey(ctx, "second", second))
	beforeRemoval := drive.copy()
	must(t, p.RemovePasskey(ctx, "first"))
	must(t, p.RemovePasskey(ctx, "first"))
	wantCode(t, newPhone(t, drive, nil).UnlockWithPasskey(ctx, first), ErrWrongKey)

	// Maintenance overrules a drive that brings a removed passkey back.
	drive.rollBackTo(beforeRemoval)
	must(t, os.Remove(filepath.Join(p.config.StateDir, recentFile)))
	p.makeMaintenanceDue()
	must(t, p.backUpChat("tuesday"))
	wantCode(t, newPhone(t, drive, nil).UnlockWithPasskey(ctx, first), ErrWrongKey)

	// One copy of the profile is enough.
	drive.lose(drive.named(keyring.ProfileName)[0])
	next := newPhone(t, drive, nil)
	if found := next.find(); !slices.Equal(found.Passkeys, []string{"second"}) {
		t.Errorf("Find: %+v", found)
	}
	must(t, next.UnlockWithPasskey(ctx, second))
	must(t, next.Restore(ctx, RestoreOptions{}))
	if next.chat != "tuesday" {
		t.Errorf("restored %q", next.chat)
	}
	wantCode(t, p.AddPasskey(ctx, "first", first), ErrNotOwner)

	key, err := next.ShowKey(ctx)
	must(t, err)
	other, err := newPhone(t, drive, nil).NewKey(ctx)
	must(t, err)
	wantCode(t, next.ConfirmKey(ctx, other), ErrWrongKey)
	must(t, next.ConfirmKey(ctx, key))
	must(t, next.RemovePasskey(ctx, "second"))
	if status := next.status(); !status.HasKey || len(status.Passkeys) > 0 {
		t.Errorf("Status: %+v", status)
	}
	unlockedPhone(t, drive, nil, key)
}

func TestLongestPasskeysFitIntoProfile(t *testing.T) {
	drive := newCloud()
	p, _ := firstPhone(t, drive, nil)
	secret := randomBytes(32)
	for i := range maxPasskeys {
		secret = randomBytes(32)
		must(t, p.AddPasskey(t.Context(), fmt.Sprintf("%0*d", maxPasskeyID, i), secret))
	}
	wantCode(t, p.AddPasskey(t.Context(), "another", secret), ErrInput, "at most")

	next := newPhone(t, drive, nil)
	must(t, next.UnlockWithPasskey(t.Context(), secret))
	if got := len(next.status().Passkeys); got != maxPasskeys {
		t.Errorf("the next phone knows %d passkeys", got)
	}
}

// webauthnPage does what an app does with the platform's API. Both functions return the credential ID and the secret.
const webauthnPage = `<script>
const text = s => new TextEncoder().encode(s);
const base64 = bytes => btoa(String.fromCharCode(...new Uint8Array(bytes)));
const result = c => [c.id, base64(c.getClientExtensionResults().prf.results.first)];
const extensions = {prf: {eval: {first: text("` + PasskeyInput + `")}}};

async function create(user) {
	const created = await navigator.credentials.create({publicKey: {
		rp: {name: "Chat"}, user: {id: text(user), name: user, displayName: user}, challenge: text("unused"),
		pubKeyCredParams: [{type: "public-key", alg: -7}], extensions,
		authenticatorSelection: {residentKey: "required", userVerification: "required"},
	}});
	return get(created.id);
}

async function get(id) {
	const raw = Uint8Array.from(atob(id.replaceAll("-", "+").replaceAll("_", "/")), c => c.charCodeAt(0));
	return result(await navigator.credentials.get({publicKey: {
		challenge: crypto.getRandomValues(new Uint8Array(32)), userVerification: "required", extensions,
		allowCredentials: [{type: "public-key", id: raw}],
	}}));
}
</script>`

func TestPasskeyFromChromium(t *testing.T) {
	need.Programs(t, "chromium")
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		fmt.Fprint(w, webauthnPage)
	}))
	defer site.Close()

	browser, cancel := chromedp.NewExecAllocator(t.Context(), chromedp.Headless, chromedp.NoSandbox, chromedp.DisableGPU,
		chromedp.NoFirstRun, chromedp.Flag("disable-background-networking", true), chromedp.Flag("disable-dev-shm-usage", true))
	defer cancel()
	tab, cancel := chromedp.NewContext(browser)
	defer cancel()

	// WebAuthn refuses an IP address as the relying party.
	must(t, chromedp.Do(tab, chromedp.Navigate(strings.Replace(site.URL, "127.0.0.1", "localhost", 1))))
	_, err := chromedp.Call(tab, webauthn.Enable, webauthn.EnableParams{})
	must(t, err)
	_, err = chromedp.Call(tab, webauthn.AddVirtualAuthenticator, webauthn.AddVirtualAuthenticatorParams{
		Options: &webauthn.VirtualAuthenticatorOptions{
			Protocol: "ctap2", Ctap2version: "ctap2_1", Transport: "internal", HasPrf: true, HasResidentKey: true,
			HasUserVerification: true, IsUserVerified: true, AutomaticPresenceSimulation: true,
		},
	})
	must(t, err)
	ceremony := func(function, argument string) (id string, secret []byte) {
		call := fmt.Sprintf("%s(%q)", function, argument)
		result, err := chromedp.Run(tab, chromedp.Evaluate[[2]string](call, chromedp.EvalAwaitPromise))
		must(t, err)
		secret, err = base64.StdEncoding.DecodeString(result[1])
		must(t, err)
		return result[0], secret
	}

	drive := newCloud()
	old, _ := firstPhone(t, drive, nil)
	id, secret := ceremony("create", "anna")
	must(t, old.AddPasskey(t.Context(), id, secret))

	next := newPhone(t, drive, nil)
	_, secret = ceremony("create", "ben")
	wantCode(t, next.UnlockWithPasskey(t.Context(), secret), ErrWrongKey)
	_, secret = ceremony("get", next.find().Passkeys[0])
	must(t, next.UnlockWithPasskey(t.Context(), secret))
	must(t, next.Restore(t.Context(), RestoreOptions{}))
	if next.chat != "monday" {
		t.Errorf("restored %q", next.chat)
	}
}
