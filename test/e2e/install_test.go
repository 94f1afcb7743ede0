package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"coffer"
	"coffer/test/need"
	"coffer/test/testuser"
)

// bootInstalled starts a machine on which "make install" has installed the programs of this source tree.
func bootInstalled(t *testing.T) *systemdMachine {
	t.Helper()
	b := boot(t)
	staged := testuser.Build(t, "test/installed", `rm -rf "$OUT/root"; make install BIN="$OUT/bin" DESTDIR="$OUT/root" LIBHEIF=no`)
	testuser.New(t).Must("cp", "-R", staged+"/root/usr/local", b.Path("usr"))
	b.Sh("systemd-sysusers coffer-vault.conf; systemctl daemon-reload")
	return b
}

// TestMakeInstall builds a clone of the last commit, and installs it as root, who has neither Go nor npm in PATH.
func TestMakeInstall(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	b := boot(t)
	top, err := filepath.Abs("../..")
	must(t, err)
	clone := testuser.Build(t, "test/clone", `cd "$OUT"; rm -rf coffer; git clone -q --depth 1 'file://`+top+`' coffer
		make -C coffer LIBHEIF=no`) + "/coffer"
	testuser.New(t).Must("cp", "-a", clone, b.Path("root"))

	const listFiles = "find /usr/local ! -type d | sort"
	before := b.Sh(listFiles)
	wantSaid(b.Machine, "make -C /root/coffer install", "type: coffer setup", "type: sudo coffer-vault up")
	wantSaid(b.Machine, "coffer --version; coffer-vault --version", coffer.Version())
	b.Sh(`cd /usr/local/share; test -s man/man1/coffer.1.gz -a -s bash-completion/completions/coffer
		test -x ../lib/coffer/restore/restore/Linux-$(uname -m)`)
	checkInstallation(t, b)

	// A user's service finds its unit, too.
	alice := b.login("alice")
	alice.runInSession("mkdir docs backup; coffer setup --yes --folder docs --target backup --paper-key key")
	alice.waitForStatus("backed up")

	// Installing again is an upgrade, which restarts the service and removes the files that are no longer needed.
	old := b.property("coffer.service", "MainPID")
	b.Sh(`cd /usr/local; touch lib/coffer/obsolete; echo lib/coffer/obsolete >>lib/coffer/installed-files
		make -C /root/coffer install; test ! -e lib/coffer/obsolete`)
	if now := b.property("coffer.service", "MainPID"); now == old || now == "0" {
		t.Errorf("the service was process %s before the upgrade, and is %s", old, now)
	}

	b.Sh("make -C /root/coffer uninstall; test -e /etc/coffer/coffer.toml -a ! -e /usr/local/lib/coffer")
	b.WaitForOutput(1, "", "pidof", "cofferd")
	if after := b.Sh(listFiles); after != before {
		t.Errorf("before the installation:\n%s\nafter its removal:\n%s", before, after)
	}

	// Without root, a user installs coffer for themselves.
	b.Sh("cp -a /root/coffer /srv/coffer")
	alice.Sh(`make -C /srv/coffer install PREFIX=~/.local; ~/.local/bin/coffer service start
		systemctl --user is-active coffer; make -C /srv/coffer uninstall PREFIX=~/.local`)
	if out, _, _ := b.Run("pidof", "cofferd"); out != "" {
		t.Errorf("still running after the removal: %s", out)
	}
}

func TestInstalledPackage(t *testing.T) {
	t.Parallel()
	checkInstallation(t, boot(t, "coffer"))
}

// checkInstallation lets root's service watch a folder, back it up to MinIO and serve the S3 gateway.
func checkInstallation(t *testing.T, b *systemdMachine) {
	testuser.New(t).Must("install", testuser.Program(t, "minio"), b.Path("srv/minio"))
	b.Sh(`mkdir -p /srv/storage/backups; systemd-run -E HOME=/root -E MINIO_ROOT_USER=storage -E MINIO_ROOT_PASSWORD=storage-secret \
		-E MINIO_BROWSER=off -E MINIO_UPDATE=off /srv/minio server --quiet --address 127.0.0.1:9100 /srv/storage`)
	const signed = `curl -sS --fail-with-body --aws-sigv4 aws:amz:us-east-1:s3 -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' `
	b.WaitForOutput(0, "<ListBucketResult", "sh", "-c", signed+"-u storage:storage-secret http://127.0.0.1:9100/backups")

	b.Write("srv/data/old", "first")
	b.Sh(`AWS_ACCESS_KEY_ID=storage AWS_SECRET_ACCESS_KEY=storage-secret \
		coffer setup --yes --folder /srv/data --target http://127.0.0.1:9100/backups --paper-key /root/paper.key`)
	b.WaitForOutput(0, "first", "coffer", "restore", "/srv/data/old", "--to", "-")
	b.Write("srv/data/new", "a private letter")
	b.WaitForOutput(0, "a private letter", "coffer", "restore", "/srv/data/new", "--to", "-")

	b.Sh("coffer s3 add letters")
	const request = `eval "$(coffer s3 env --key letters)"; ` + signed +
		`-u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" "$AWS_ENDPOINT_URL/letters/anna" `
	b.WaitForOutput(0, "", "bash", "-c", request+"-T /srv/data/new")
	if got := b.Must("bash", "-c", request); got != "a private letter" {
		t.Errorf("the gateway returns %q", got)
	}

	stored := b.Sh("cd /srv/storage/backups; ls; grep -rl 'private letter' . || true")
	if !strings.Contains(stored, "repo\n") || !strings.Contains(stored, "s3\n") || strings.Contains(stored, "./") {
		t.Errorf("MinIO must have the backups and the object, but not their text:\n%s", stored)
	}
}

// After "go install", there are programs but no units.
func TestProgramsWithoutUnits(t *testing.T) {
	t.Parallel()
	b := boot(t)
	testuser.New(t).Must("install", testuser.Program(t, "coffer"), testuser.Program(t, "coffer-vault"), b.Path("usr/bin"))

	const setup = "cd; mkdir docs backup; coffer setup --yes --folder docs --target backup --paper-key key || echo status $?"
	for _, m := range []*testuser.Machine{b.login("alice").Machine, b.Machine} {
		wantSaid(m, setup, "coffer.service, is not installed", "sudo make install", "status 3")
	}
	wantSaid(b.Machine, "coffer-vault up || echo status $?", "coffer-vault.service, is not installed", "sudo make install", "status 1")
}
