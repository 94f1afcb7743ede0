package e2e

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// TestFirstRunAfterInstall installs the packages on a machine without polkit. Each step says what to type next.
func TestFirstRunAfterInstall(t *testing.T) {
	need.Nightly(t)
	t.Parallel()
	b := boot(t)
	for name, next := range map[string]string{"coffer": "type: coffer setup\n", "coffer-vault": "type: sudo coffer-vault up\n"} {
		for format, install := range map[string]string{"deb": "dpkg -i", "rpm": "rpm -i --nodeps --force --force-debian"} {
			testuser.New(t).Must("cp", filepath.Join(packages(t), name+"_"+runtime.GOARCH+"."+format), b.Path("root/package"))
			if said := b.Sh(install + " /root/package"); !strings.Contains(said, next) {
				t.Errorf("%s of %s says\n%s", install, name, said)
			}
		}
	}
	b.Must("systemctl", "mask", "--now", "polkit.service")
	const setup = "mkdir docs backup; coffer setup --yes --folder docs --target backup --paper-key key"
	says := func(got, want string) {
		t.Helper()
		if !testuser.Contains(got, want) {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}

	alice := b.login("alice")
	says(alice.Sh(setup+" 2>&1"), `! The service runs, but only while you are logged in.
  Lingering is off, and polkit is missing or does not let you turn it on. Type: sudo loginctl enable-linger alice`)
	alice.waitForStatus("backed up")
	b.WaitForOutput(10, "belong to alice, not to root.\n… sudo -Hu alice coffer ...", "coffer", "status")

	// Bob has never logged in, so systemd runs nothing for him.
	b.Must("useradd", "--create-home", "bob")
	bob := func(script string) string {
		return b.Must("setpriv", "--reuid=bob", "--regid=bob", "--init-groups", "--reset-env", "sh", "-c", "cd; "+script+" 2>&1")
	}
	says(bob("{ "+setup+"; [ $? = 3 ]; }"), "Type: sudo loginctl enable-linger bob\n  Then: coffer service start")
	b.Must("loginctl", "enable-linger", "bob")
	says(bob("coffer service start"), "✓ coffer now runs automatically, even after a restart.")
}
