package e2e

import (
	"strconv"
	"strings"
	"testing"

	"coffer/test/testuser"
)

// TestSystemdVault: the server runs in the sandbox of its unit, and comes back after a crash or a missing token.
func TestSystemdVault(t *testing.T) {
	t.Parallel()
	const unit, dir = "coffer-vault.service", "/var/lib/coffer-vault/"
	b := bootInstalled(t)
	becomes := func(state string) {
		t.Helper()
		b.WaitForOutput(0, state, "systemctl", "show", "-p", "ActiveState", unit)
	}
	code := strings.Fields(lastLine(b.Must("coffer-vault", "up")))[1]
	if got := b.property(unit, "UnitFileState"); got != "enabled" {
		t.Errorf("the unit is %s", got)
	}

	// By default, systemd would give up after five starts.
	b.Sh("cd " + dir + "; mv token token.away; systemctl kill -s KILL " + unit)
	testuser.Eventually(t, "twelve starts of the server", func() bool {
		n, err := strconv.Atoi(b.property(unit, "NRestarts"))
		return err == nil && n > 12
	})
	b.Must("mv", dir+"token.away", dir+"token")
	becomes("=active")

	// An HSM locks itself after a few wrong PINs, so the server tries one only once.
	pin := b.Read(dir + "pin")
	b.Write(dir+"pin", "000000\n")
	b.Must("systemctl", "kill", "-s", "KILL", unit)
	becomes("=failed")
	b.Write(dir+"pin", pin)
	b.Must("coffer-vault", "up")
	if n := strings.Count(b.Must("journalctl", "-u", unit), "PIN rejected"); n != 1 {
		t.Errorf("the server has tried a wrong PIN %d times", n)
	}
	if secret := found([]byte(b.Must("journalctl", "-o", "export")), []string{strings.TrimSpace(pin), code}); secret != "" {
		t.Errorf("the journal contains the secret %s", secret)
	}

	// An export disables the service, and the imported files are usable by its user.
	identity := b.Read(dir + "identity")
	b.Sh("coffer-vault export >/root/server.tar.gz")
	becomes("=inactive")
	b.WaitForOutput(1, "was exported", "coffer-vault", "up")
	b.Sh("coffer-vault down --yes && rm -r " + dir + " && coffer-vault import </root/server.tar.gz && coffer-vault up")
	becomes("=active")
	if b.Read(dir+"identity") != identity {
		t.Error("the imported server has another identity")
	}

	b.Must("coffer-vault", "down", "--yes")
	becomes("=inactive")
}

// TestSystemdPKCS11: an operator prepares a token as root, and does only what each error says until the server runs.
func TestSystemdPKCS11(t *testing.T) {
	t.Parallel()
	const library = "/usr/lib/softhsm/libsofthsm2.so"
	b := bootInstalled(t)
	b.Sh("echo 123456 >/etc/pin; softhsm2-util --init-token --free --label coffer --so-pin 12345678 --pin 123456")

	// Between two attempts, systemd must not restart the server with the old permissions.
	wantError := func(want string, flags ...string) (command string) {
		t.Helper()
		b.WaitForOutput(1, want, "coffer-vault", append([]string{"up"}, flags...)...)
		_, errOut, _ := b.Run("coffer-vault", "up")
		b.Must("systemctl", "stop", "coffer-vault")
		_, command, _ = strings.Cut(lastLine(errOut), "sudo ")
		return strings.ReplaceAll(command, "sudo ", "")
	}
	b.Sh(wantError("lets others read it", "--hsm", library, "--hsm-pin", "/etc/pin"))

	b.Sh("cp " + library + " /srv/vendor.so; cp " + library + " /usr/lib/vendor.so")
	wantError("cannot load…\nthe service loads only libraries in /usr and /lib…", "--hsm", "/srv/vendor.so", "--hsm-pin", "/etc/pin")
	wantError("CKR_GENERAL_ERROR\n…SupplementaryGroups=…", "--hsm", "/usr/lib/vendor.so", "--hsm-pin", "/etc/pin")

	b.Sh(wantError("the server needs the group softhsm to read /etc/softhsm", "--hsm", library, "--hsm-pin", "/etc/pin"))
	b.Sh(wantError("the server may not use /var/lib/softhsm/tokens/"))
	wantError("add ReadWritePaths=/var/lib/softhsm/tokens under [Service]")
	b.Write("etc/systemd/system/coffer-vault.service.d/override.conf", "[Service]\nReadWritePaths=/var/lib/softhsm/tokens\n")
	b.Must("systemctl", "daemon-reload")
	b.WaitForOutput(0, `The keys are in the HSM "coffer".`, "coffer-vault", "up")

	// Keys that the server may not read are not lost, so it must not advise starting over.
	b.Sh("systemctl stop coffer-vault; find /var/lib/softhsm/tokens -name '*-*.object' -exec chown root {} +")
	b.Sh(wantError("hand it over: sudo chown -R coffer-vault /var/lib/softhsm/tokens/"))
	b.WaitForOutput(0, "This server is ready", "coffer-vault", "up")
}

// TestSystemdTPM: "up" chooses the TPM of the machine, and SoftHSM if the TPM is unusable. A booted machine has its own
// /dev, so this test cannot reach a real TPM.
func TestSystemdTPM(t *testing.T) {
	t.Parallel()
	const (
		onDisk = "The keys are on this disk, because this computer has no usable TPM."
		inTPM  = "The keys are in this computer's TPM."
		dropIn = "/etc/systemd/system/coffer-vault.service.d/tpm.conf"
	)
	b := bootInstalled(t)
	up := func(want string, usesTPM bool, flags ...string) {
		t.Helper()
		if out := b.Must("coffer-vault", append([]string{"up"}, flags...)...); !testuser.Contains(out, want) {
			t.Errorf("up prints\n%s\nwant\n%s", out, want)
		}
		if has := b.Succeeds("test", "-e", dropIn); has != usesTPM {
			t.Errorf("after %q, the drop-in exists: %v", want, has)
		}
	}

	startTPM := func() {
		t.Helper()
		b.Must("systemd-run", "--unit=swtpm", "--collect", "swtpm", "socket", "--tpm2", "--tpmstate", "dir=/run/tpm",
			"--server", "type=unixio,path=/dev/tpmrm0", "--flags", "not-need-init,startup-clear")
		b.WaitForOutput(0, "", "test", "-S", "/dev/tpmrm0")
		b.Sh("chown root:tss /dev/tpmrm0; chmod 660 /dev/tpmrm0")
	}

	// The first start fails, and the user corrects the flag.
	if _, errOut, _ := b.Run("coffer-vault", "up", "--tpm", "/dev/null"); !strings.Contains(errOut, "/dev/null") {
		t.Errorf("with a wrong device, up prints\n%s", errOut)
	}
	up("The keys are on this disk.", false, "--tpm", "none")
	b.Must("coffer-vault", "down", "--yes")

	up(onDisk+"\n✓ …", false)
	b.Must("coffer-vault", "down", "--yes")

	// This device is /dev/null. The service can open it, and fails at the first command.
	b.Sh("groupadd -f tss; mknod -m 660 /dev/tpmrm0 c 1 3; chgrp tss /dev/tpmrm0")
	up(onDisk+"\nThe TPM failed on first start: …creating the parent key in /dev/tpmrm0…", false)

	// The server keeps its choice when the TPM works.
	b.Sh("rm /dev/tpmrm0; mkdir /run/tpm")
	startTPM()
	b.Sh("systemctl stop coffer-vault")
	up(onDisk, false)
	b.Must("coffer-vault", "down", "--yes")

	up("The keys are on this disk.", false, "--tpm", "none")
	b.Must("coffer-vault", "down", "--yes")

	up(inTPM, true)
	b.WaitForOutput(0, "/dev/tpmrm0 rw", "systemctl", "show", "-p", "DeviceAllow", "coffer-vault")
	before := b.property("coffer-vault", "MainPID")
	up(inTPM, true, "--app", strings.Repeat("ab", 32), "--max-accounts", "5")
	if b.property("coffer-vault", "MainPID") == before {
		t.Error("--app has not restarted the server")
	}
	up("anna.example.org …", true, "--address", "anna.example.org")

	// A firmware update clears the TPM. The user reads the cause without the journal.
	b.Sh("systemctl stop coffer-vault swtpm; rm -f /run/tpm/* /dev/tpmrm0")
	startTPM()
	const cleared = "! this is not the HSM or TPM that holds this server's keys, or it was cleared\n… start over…"
	if _, errOut, status := b.Run("coffer-vault", "up"); status != 1 || !testuser.Contains(errOut, cleared) {
		t.Errorf("with a cleared TPM, up ends with %d and prints\n%s", status, errOut)
	}
	b.Must("coffer-vault", "down", "--now", "--yes")
	up(inTPM, true)
	b.Must("coffer-vault", "down", "--yes")
	b.Must("test", "!", "-e", dropIn)
}
