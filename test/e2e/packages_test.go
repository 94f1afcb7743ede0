package e2e

import (
	"encoding/json"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"coffer/test/testuser"
)

// TestPackages installs, upgrades, removes and purges the debs on a booted systemd. Meanwhile, it backs up the machine
// and a user's files. A second machine recovers the files. For the rpms, it only lists the files.
func TestPackages(t *testing.T) {
	t.Parallel()
	host := testuser.New(t)
	for name, want := range map[string]string{"coffer": "/usr/bin/cofferd", "coffer-vault": "/usr/lib/systemd/system/coffer-vault.service"} {
		host.Sh("rpm -qlp " + packages(t) + "/" + name + "_" + runtime.GOARCH + ".rpm | grep -x " + want)
		host.Sh("dpkg-deb -c " + packages(t) + "/" + name + "_" + runtime.GOARCH + ".deb | grep doc/.*/LICENCES.txt")

		// The release must count as an update of its candidate.
		host.Sh("package=" + packages(t) + "/" + name + "_" + runtime.GOARCH + `
			dpkg --compare-versions "$(dpkg-deb -f $package.deb Version)" lt 1.0.0
			test "$(rpm --eval "%{lua:print(rpm.vercmp('$(rpm -qp --qf %{VERSION} $package.rpm)', '1.0.0'))}")" = -1`)
	}
	device := host.Loop("256M", "mkfs.ext4 -q -L Backup -E root_owner=4711:4711")
	b := boot(t, "coffer", "coffer-vault")
	if out := b.Must("systemctl", "list-units", "--no-legend", "--plain", "--state=active", "coffer*.service", "coffer*.socket", "coffer*.target"); out != "" {
		t.Errorf("started unasked:\n%s", out)
	}
	// list-unit-files exits with 1 if the list is empty
	if out, _, _ := b.Run("systemctl", "list-unit-files", "--no-legend", "--state=enabled", "coffer*"); out != "" {
		t.Errorf("enabled unasked:\n%s", out)
	}
	b.Must("id", "coffer-vault") // sysusers ran
	checkRootService(b)

	alice := b.login("alice")
	b.attach(device)
	checkUSBBackups(b, alice, device)
	checkFolderCommands(alice)
	runWebFlows(alice)

	pid := func() string {
		return strings.TrimSpace(alice.runInSession("systemctl --user show --value -p MainPID coffer.service"))
	}
	old, key := pid(), b.Must("sha256sum", "/home/alice/.local/state/coffer/backup.key")
	b.Must("dpkg", "-i", "/root/coffer.deb") // dpkg runs the same scripts as for a newer version
	testuser.Eventually(t, "the service runs the new version", func() bool {
		now := pid()
		return now != "0" && now != old
	})
	alice.waitForStatus("safe to remove")
	alice.runInSession("udisksctl unmount -b " + device)

	b.Must("dpkg", "-r", "coffer", "coffer-vault")
	if out, _, _ := b.Run("pidof", "cofferd"); out != "" {
		t.Errorf("still running after the removal: %s", out)
	}
	b.Must("install", "-d", "/var/lib/coffer-vault", "/var/lib/coffer", "/var/cache/coffer")
	b.Must("dpkg", "-P", "coffer", "coffer-vault")
	if got := b.Must("sha256sum", "/home/alice/.local/state/coffer/backup.key"); got != key {
		t.Errorf("the key after the purge: %s, was %s", got, key)
	}
	b.Must("test", "-d", "/var/lib/coffer-vault", "-a", "-d", "/var/lib/coffer")
	b.Must("test", "!", "-e", "/var/cache/coffer")
	if out := b.Must("find", "/etc/systemd/system", "-name", "coffer*", "-type", "l"); out != "" {
		t.Errorf("links after the purge:\n%s", out)
	}

	paper, other := alice.Read("paper.key"), boot(t, "coffer")
	alice = other.login("alice")
	other.attach(device)
	alice.Pipe(paper, "tee", "paper.key")
	said := alice.runInSession("udisksctl mount -b " + device + "; coffer recover --yes --paper-key paper.key; cat docs/letter")
	if !strings.Contains(said, "✓ Your files are back.") || !strings.HasSuffix(said, "second\n") {
		t.Errorf("recover says\n%s", said)
	}
	alice.waitForStatus("✓ Everything is backed up")
}

// checkRootService sets the service of root up, and restores a file.
func checkRootService(b *systemdMachine) {
	b.T.Helper()
	b.Write("srv/data/file", "first")
	b.Must("mkdir", "/srv/disk")
	b.Sh(`
		coffer setup --yes --folder /srv/data --target /srv/disk --paper-key /root/paper.key
		test -e /etc/coffer/coffer.toml
		coffer add --as /dumps/shop.sql --user nobody -- id -un
		mkdir -p /root/notes /home/caller/notes; echo root >/root/notes/file; echo caller >/home/caller/notes/file
		coffer add /root/notes
		SUDO_USER=nobody HOME=/home/caller coffer add /home/caller/notes # as with "sudo -E"
		coffer add --as /root/home.txt -- printenv HOME
		systemctl restart coffer.service
		coffer backup
		test "$(coffer restore /dumps/shop.sql --to -)" = nobody
		test "$(coffer restore /root/notes/file --to -)" = root
		test "$(coffer restore /home/caller/notes/file --to -)" = caller
		test "$(coffer restore /root/home.txt --to -)" = /root
		coffer pause # otherwise, a busy machine may back up the change first
		echo changed > /srv/data/file; coffer restore /srv/data/file; test "$(cat /srv/data/file)" = first
		coffer pause off
		coffer off --yes; coffer recover --yes --target /srv/disk --paper-key /root/paper.key; test -e /etc/coffer/coffer.toml`)
	if state := b.property("coffer.service", "ActiveState") + " " + b.property("coffer.service", "UnitFileState"); state != "active enabled" {
		b.T.Errorf("the service of the whole machine is %s", state)
	}
}

// TestImage runs the service of the container image in a root directory that contains nothing else.
func TestImage(t *testing.T) {
	t.Parallel()
	m, image := testuser.New(t), filepath.Join(packages(t), "coffer_image_"+runtime.GOARCH+".tar")
	var manifest []struct {
		Config string
		Layers []string
	}
	var config struct {
		Config struct {
			Cmd, Env    []string
			Healthcheck struct{ Test []string }
		}
	}
	must(t, json.Unmarshal([]byte(m.Must("tar", "-xOf", image, "manifest.json")), &manifest))
	must(t, json.Unmarshal([]byte(m.Must("tar", "-xOf", image, manifest[0].Config)), &config))
	m.Sh("tar -xOf " + image + " " + manifest[0].Layers[0] + " | tar -xz; mkdir disk proc")
	m.Env = config.Config.Env
	m.Wrapper = []string{"unshare", "--mount", "bash", "-euc", `mount -t proc proc proc; exec /usr/sbin/chroot . "$@"`, "-"}

	m.Write("srv/letter", "first")
	m.Must("coffer", "setup", "--folder", "/srv", "--target", "/disk", "--paper-key", "/coffer/paper.key")
	licences := m.Read("usr/share/doc/coffer/LICENCES.txt")
	if licences == "" || m.Read("disk/specification/seal-FORMAT-1.0.0-rc.1.md") == "" {
		t.Error("the licences or the specification are empty")
	}

	// Without an S3 gateway, the health check asks the service.
	probe := config.Config.Healthcheck.Test[1:]
	m.WaitForOutput(1, "not running", probe[0], probe[1:]...)
	service := m.Start(config.Config.Cmd[0], config.Config.Cmd[1:]...)
	m.WaitForOutput(0, "", probe[0], probe[1:]...)
	service.WaitUntil("the first backup", func() bool { return m.Succeeds("coffer", "history") })
	m.Must("coffer", "pause") // otherwise, a busy machine may back up the second letter first
	m.Write("srv/letter", "second")
	m.Must("coffer", "restore", "/srv/letter")
	if got, status := m.Read("srv/letter"), service.Stop(); got != "first" || status != 0 {
		t.Errorf("restored %q; the service ends with %d", got, status)
	}
}
