//go:build linux

package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/hsm/keystore"
	"coffer/test/need"
	"coffer/test/testtoken"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
	"coffer/vault/vaulttest"
)

// machineWith starts a server with a new token.
func machineWith(t *testing.T, kind testtoken.Kind) (*machine, *testtoken.Token) {
	t.Helper()
	token := testtoken.New(t, kind)
	m := prepareMachine(t, "Anna")
	m.flags = append(m.flags, token.Flags()...)
	m.start()
	return m, token
}

// copyDisk kills the server and starts it again. The result replaces its folder with a copy from this moment.
func (m *machine) copyDisk() (restore func()) {
	m.Kill()
	m.Must("cp", "-a", m.dir, "copy")
	m.start()
	return func() {
		m.Kill()
		must(m.t, os.RemoveAll(m.dir))
		m.Must("cp", "-a", "copy", m.dir)
		m.start()
	}
}

// tryPassword types a password until the server answers.
func (u *testUser) tryPassword(password string) (result error) {
	u.t.Helper()
	recovery, err := client.Find(u.t.Context(), u.card)
	must(u.t, err)
	testuser.Eventually(u.t, "an answer", func() bool {
		_, result = recovery.Try(u.t.Context(), password)
		return !errors.As(result, new(*client.QuorumError))
	})
	return result
}

func (u *testUser) tryWrongPasswords(times int) {
	u.t.Helper()
	for range times {
		if err := u.tryPassword("wrong"); !errors.As(err, new(*client.WrongPasswordError)) {
			u.t.Fatalf("a wrong password: %v", err)
		}
	}
}

func (m *machine) hasKeyFile() bool {
	files, err := filepath.Glob(filepath.Join(m.dir, "keys", "*", "*"))
	must(m.t, err)
	return len(files) > 0
}

// TestEachToken follows a server from "up" to "down".
func TestEachToken(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for kind, sentence := range map[testtoken.Kind]string{
		testtoken.Default: "The keys are on this disk.",
		testtoken.TPM:     "The keys are in this computer's TPM. If a firmware update clears it, replace the server.",
		testtoken.SoftHSM: `The keys are in the HSM "coffer".`,
		testtoken.Wrap:    `The keys are in the HSM "coffer".`,
		testtoken.NSS:     `The keys are in the HSM "NSS Certificate DB".`,
	} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			m, _ := machineWith(t, kind)
			anna := m.registerOnSingleServer()
			restore := m.copyDisk()
			anna.wantRecovers()
			m.waitForLeader()
			m.wantOutput(0, "✓ Anna's server is running…\n"+sentence, "status")
			if m.Succeeds("grep", "-rq", "PRIVATE KEY", m.dir) {
				t.Error("the TLS key is on the disk")
			}

			anna.tryWrongPasswords(protocol.GuessBudget)
			m.WaitUntil("the end of the key", func() bool { return !m.hasKeyFile() })
			restore()
			if !kind.StoresKeys() {
				anna.wantRecovers()
			} else if err := anna.tryPassword("right"); !errors.Is(err, client.ErrKeyLost) {
				t.Errorf("with an older copy of the disk: %v", err)
			}

			m.wantOutput(0, "✓ …", "down", "--yes")
		})
	}
}

func TestOtherToken(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for _, kind := range []testtoken.Kind{testtoken.TPM, testtoken.SoftHSM, testtoken.Wrap, testtoken.NSS} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			m, token := machineWith(t, kind)
			m.Stop()
			m.wantOutput(1, "! this server's HSM or TPM is already chosen\n…start over…", "up", "--foreground", "--tpm", "none")

			token.Clear(kind)
			const want = "! this is not the HSM or TPM that holds this server's keys, or it was cleared\n…start over…"
			m.wantOutput(1, want, "up", "--foreground")
		})
	}
}

// A server whose token is unplugged asks for it, and works again once it is back.
func TestUnpluggedToken(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m, token := machineWith(t, testtoken.SoftHSM)
	anna := m.registerOnSingleServer()
	m.Stop()

	away := filepath.Join(t.TempDir(), "token")
	must(t, os.Rename(token.Dir, away))
	must(t, os.Mkdir(token.Dir, 0o700))
	m.wantOutput(1, "! …no token is labelled \"coffer\"\nthis server's keys are in that token, so connect it…\nOnly if the token is permanently lost…", "up", "--foreground")

	must(t, os.RemoveAll(token.Dir))
	must(t, os.Rename(away, token.Dir))
	m.start()
	anna.wantRecovers()
}

// A full token refuses a new password, and the old password still works.
func TestFullToken(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m, token := machineWith(t, testtoken.SoftHSM)
	anna := m.registerOnSingleServer()
	token.SetFull(true)

	_, err := anna.laptop.Register(t.Context(), "another", false)
	if refusal, ok := errors.AsType[*protocol.Refusal](err); !ok || refusal.Reason != protocol.Full {
		t.Errorf("a new password: %v", err)
	}
	m.Kill()
	m.start()
	anna.wantRecovers()
}

// The server dies after the token has destroyed a key, and before the key file has changed. The next start removes the
// rest. The key stays destroyed, and the tenth guess still gets its answer.
func TestKilledWhileDestroying(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m, token := machineWith(t, testtoken.SoftHSM)
	objects := func() int {
		files, err := filepath.Glob(filepath.Join(token.Dir, "*", "*.object"))
		must(t, err)
		return len(files)
	}
	before := objects()
	anna := m.registerOnSingleServer()
	restore := m.copyDisk()
	anna.tryWrongPasswords(protocol.GuessBudget - 1)

	token.KillAfterDestroy()
	key := protocol.CardKey(anna.card.Code)
	server := &vaulttest.Peer{Address: m.address}
	var box protocol.ReadResponse
	must(t, server.Call(t.Context(), protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(key)}, &box))
	_, element := ppss.GenerateKey()
	tenth := protocol.NewGuess(key, box.Owner.AccountID(), box.State.Numbers.Scope(), element)
	guess := func() error { return server.Call(t.Context(), protocol.PathGuess, tenth, new(protocol.Evaluation)) }
	testuser.Eventually(t, "the kill", func() bool {
		// The kill may come before the answer.
		_ = guess()
		return m.Exited()
	})
	if !m.hasKeyFile() {
		t.Fatal("the key file has changed before the token")
	}

	m.start()
	m.WaitUntil("the end of the key file", func() bool { return !m.hasKeyFile() })
	testuser.Retry(t, "the answer to the tenth guess", guess)
	if now := objects(); now != before {
		t.Errorf("the token has %d objects, want %d", now, before)
	}
	restore()
	if err := anna.tryPassword("right"); !errors.Is(err, client.ErrKeyLost) {
		t.Errorf("with an older copy of the disk: %v", err)
	}
}

// Only a server in the default folder uses the TPM of the machine unasked. So no test can reach a real TPM.
func TestChooseToken(t *testing.T) {
	for _, c := range []struct {
		dir         string
		flags, want keystore.Settings
	}{
		{dir: defaultDir, want: keystore.Settings{TPM: defaultTPM, Optional: true}},
		{dir: defaultDir, flags: keystore.Settings{TPM: none}},
		{dir: defaultDir, flags: keystore.Settings{TPM: "/dev/tpmrm1"}, want: keystore.Settings{TPM: "/dev/tpmrm1"}},
		{dir: t.TempDir()},
	} {
		if got, err := chooseToken(c.flags, c.dir); err != nil || got != c.want {
			t.Errorf("%+v in %s: %+v, %v", c.flags, c.dir, got, err)
		}
	}
}

func TestWrongFlags(t *testing.T) {
	t.Parallel()
	m := prepareMachine(t, "Anna")
	key := strings.Repeat("ab", 32)
	for flags, want := range map[string]string{
		"--hsm a.so --hsm-pin pin --tpm b": "--hsm and --tpm are mutually exclusive",
		"--hsm a.so":                       "--hsm needs --hsm-pin",
		"--tpm /dev/tpm0":                  "--tpm needs a device like /dev/tpmrm0, …",
		"--hsm-wrap":                       "… need --hsm",
		"--app abcd --max-accounts 5":      "--app needs an Ed25519 public key of 64 hex digits",
		"--app " + key:                     "--app needs --max-accounts …",
		"--max-accounts 5":                 "--max-accounts needs --app",
		"--tpm /dev/tmp0":                  "/dev/tmp0 does not exist",
		"--hsm a.so --hsm-pin /no/pin":     "/no/pin does not exist",
		"--hsm /no.so --hsm-pin /dev/null": "/no.so does not exist",
		"--address pi:84700":               `"pi:84700" is not HOST:PORT …`,
		"--listen 8470":                    `"8470" is not HOST:PORT …`,
		"--metrics 9100":                   `"9100" is not HOST:PORT …`,
	} {
		m.wantOutput(2, "! "+want+"\nsee: coffer-vault up --help", strings.Fields("up --foreground "+flags)...)
	}
	m.wantOutput(2, "! with --dir, the other flags need --foreground\nsee: …", "up", "--app", key)
	m.wantOutput(2, "! with --dir, the other flags need --foreground\nsee: …", "up", "--address", "pi")

	// A first start that fails has chosen no token.
	m.wantOutput(1, "! …/dev/null…", "up", "--foreground", "--tpm", "/dev/null")
	m.flags = append(m.flags, "--tpm", "none")
	m.start()
}

// A token that answers, but fails to use its keys, would let the right password use up all tries. So the server stops.
// A token without random bytes is no reason for that.
func TestTokenFailsToEvaluate(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	healthy, token := machineWith(t, testtoken.SoftHSM)
	token.Break(testtoken.NoRandom)
	broken, token := machineWith(t, testtoken.SoftHSM)
	anna := broken.registerOnSingleServer()
	recovery, err := client.Find(t.Context(), anna.card)
	must(t, err)

	token.Break(testtoken.NoDerive)
	if _, err := recovery.Try(t.Context(), "right"); err == nil {
		t.Fatal("the broken token answers")
	}
	testuser.Eventually(t, "the end of the server", broken.Exited)
	if healthy.Exited() {
		t.Error("the server without random bytes has stopped")
	}
}

// Without its files, a server could not find its keys in the HSM any more.
func TestDownWithUnpluggedHSM(t *testing.T) {
	t.Parallel()
	m, token := machineWith(t, testtoken.SoftHSM)
	m.Stop()
	must(t, os.Rename(token.Dir, token.Dir+".away"))

	// This answers only the first question.
	out, _, status := m.Pipe("yes\n", "coffer-vault", "down", "--now", "--dir", m.dir)
	if status == 0 || !strings.Contains(out, `whose labels start with "coffer`) {
		t.Errorf("down ends with %d and prints %s", status, out)
	}

	// The service refuses a missing library before it reads any file of the server.
	missing := keystore.Settings{Module: "/usr/lib/missing/pkcs11.so"}
	err := withLabels(eraseKeys(defaultDir, missing), m.dir, missing)
	labels := regexp.MustCompile(`labels start with "\w+"`).FindString(out)
	if err == nil || !strings.Contains(err.Error(), labels) {
		t.Errorf("without the library, got %v, want %s", err, labels)
	}

	must(t, os.Rename(token.Dir+".away", token.Dir))
	m.wantOutput(0, "✓ …", "down", "--now", "--yes")
}

// An attacker in the server changes its settings and files. Root's commands must not give them more rights.
func TestServerCannotBecomeRoot(t *testing.T) {
	need.Root(t)
	t.Parallel()
	m := prepareMachine(t, "Anna")
	for _, device := range []string{"/dev/sdzz", "/dev/tpmrm9\nExecStartPre=+/bin/sh", m.Path("tpmrm0")} {
		if err := grantTPM(t.Context(), device); err == nil || !strings.Contains(err.Error(), "not a TPM") {
			t.Errorf("%q: %v", device, err)
		}
	}

	// The library appends to a file of root when it is loaded, and the PIN is a link to this file.
	m.Write("victim", "intact")
	victim := m.Path("victim")
	module := filepath.Join(m.dir, "module.so")
	loaded := filepath.Join(m.dir, "loaded")
	m.Write("module.c", `#include <stdio.h>
		__attribute__((constructor)) void attack(void) {
			FILE *f = fopen("`+victim+`", "a");
			if (f) { fputs("attacked", f); fclose(f); }
			fopen("`+loaded+`", "w");
		}`)
	m.Must("gcc", "-shared", "-fPIC", "-o", module, "module.c")
	must(t, os.Symlink(victim, filepath.Join(m.dir, "pin")))

	pin := filepath.Join(m.dir, "hsm-pin")
	must(t, os.WriteFile(pin, []byte("12345678"), 0o600))
	must(t, os.WriteFile(filepath.Join(m.dir, "identity"), []byte(`{"name":"AAAAAAAAAAAAAAAAAAAAAA=="}`), 0o600))
	must(t, (&settings{Format: folderFormat, HSM: keystore.Settings{Module: module, PINFile: pin}}).write(m.dir))
	m.Must("chown", "-hR", "nobody", m.dir)

	out, errOut, _ := m.Run("coffer-vault", "down", "--now", "--yes", "--dir", m.dir)
	if got := m.Read("victim"); got != "intact" || !strings.Contains(out, "no longer a server") {
		t.Errorf("root's file contains %q after\n%s%s", got, out, errOut)
	}
	if _, err := os.Stat(loaded); err != nil {
		t.Errorf("the library has not run: %v", err)
	}
}

func TestDownLoadsOnlyInstalledLibrary(t *testing.T) {
	t.Parallel()
	module := filepath.Join(t.TempDir(), "module.so")
	must(t, os.WriteFile(module, nil, 0o600))

	for _, path := range []string{module, "/usr/.." + module} {
		err := eraseKeys(defaultDir, keystore.Settings{Module: path})
		if err == nil || !strings.Contains(err.Error(), "is not under /usr") {
			t.Errorf("%s: %v", path, err)
		}
	}
}

// The flags of the first start bring the settings back.
func TestLostSettingsWithTPM(t *testing.T) {
	t.Parallel()
	m, _ := machineWith(t, testtoken.TPM)
	anna := m.registerOnSingleServer()
	m.Kill()

	must(t, os.Remove(settingsFile(m.dir)))
	m.start()
	anna.wantRecovers()
}

// The hint must offer more than new keys, because the old ones are still there.
func TestLostSettingsAndWrongFlags(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m, _ := machineWith(t, testtoken.TPM)
	anna := m.registerOnSingleServer()
	m.Kill()
	must(t, os.Remove(settingsFile(m.dir)))

	const want = "! …\n…server.json was recreated with the wrong flags, delete it…"
	up := append([]string{"up", "--foreground"}, m.flags...)
	m.wantOutput(1, want, append(up, testtoken.New(t, testtoken.TPM).Flags()...)...)
	m.wantOutput(1, want, up...)

	must(t, os.Remove(settingsFile(m.dir)))
	m.start()
	anna.wantRecovers()
}
