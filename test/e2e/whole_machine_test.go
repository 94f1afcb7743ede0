package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// passwd returns the list of users of a machine on which anna has the ID uid.
func passwd(uid string) string {
	return "root:x:0:0::/root:/bin/sh\nanna:x:" + uid + ":0::/home/anna:/bin/sh\n"
}

// newServer returns a machine with a root folder of its own, and the given disk at /mnt. Its system consists of a few
// files, in which the user anna has the ID uid.
func newServer(t *testing.T, disk, uid string) *testuser.Machine {
	t.Helper()
	need.Mounts(t)
	need.Slow(t)

	// The chroot has no C library, which the tests' usual build of coffer links.
	static := testuser.Build(t, "test/static", `CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags='-s -w' -o "$OUT/" ./cmd/coffer`)

	m := testuser.New(t)
	m.Write("etc/passwd", passwd(uid))
	m.Write("etc/fstab", "disks of "+uid)
	m.Write("var/lib/dpkg/status", "packages of "+uid)
	m.Sh("mkdir -p mnt proc root tmp usr/bin; ln -s usr/bin bin; ln -s boot/" + uid + " vmlinuz")
	m.Sh("mkdir -p " + disk + "/backup")
	m.Sh("cp " + static + "/coffer bin/")

	m.Env = []string{"HOME=/root", "PATH=/usr/sbin:/usr/bin:/bin"}
	m.Wrapper = []string{"unshare", "--mount", "bash", "-euc",
		`mount -t proc proc proc; mount --bind "$0" mnt; exec chroot . "$@"`, disk}
	return m
}

// serverFlags answer the questions of a setup or a recovery on a machine from [newServer].
var serverFlags = []string{"--yes", "--target", "/mnt/backup", "--paper-key", "/mnt/key"}

// recoverServer backs up the folders of old, and recovers them on a new server. It returns this server, and the ID of
// the backup that the last hint names. spared are the folders that the recovery must name as not restored.
func recoverServer(t *testing.T, old *testuser.Machine, disk, folders, spared string) (*testuser.Machine, string) {
	t.Helper()
	setup := append([]string{"setup"}, serverFlags...)
	for folder := range strings.FieldsSeq(folders) {
		setup = append(setup, "--folder", folder)
	}
	old.Must("coffer", setup...)
	old.Must("coffer", "backup")

	next := newServer(t, disk, "1700")
	_, said, status := next.Run("coffer", append([]string{"recover"}, serverFlags...)...)
	hints := regexp.MustCompile(`coffer restore PATH --at (\w+)`).FindAllStringSubmatch(said, -1)
	if status != 3 || len(hints) == 0 || !strings.Contains(said, "files in "+spared+" were not restored") {
		t.Fatalf("recover ends with status %d:\n%s", status, said)
	}
	return next, hints[len(hints)-1][1]
}

// A new server must still start after the recovery, and its users must own their files.
func TestNewMachineKeepsItsSystem(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, folders, spared string }{
		{"whole machine", "/ /var/www", "/etc, /usr and /var"},
		{"whole machine and etc", "/ /etc /var/www", "/etc, /usr and /var"},
		{"some folders", "/etc /home /var/www", "/etc"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			disk := t.TempDir()
			old := newServer(t, disk, "1600")
			old.Write("etc/shop.conf", "port 80")
			old.Write("home/anna/etc/letter", "dear")
			old.Write("var/www/index.html", "welcome")
			must(t, os.Chown(old.Path("home/anna"), 1600, 0))

			next, id := recoverServer(t, old, disk, c.folders, c.spared)

			// The hint still works when the new system has a backup of its own.
			next.Write("etc/shop.conf", "as installed")
			next.Must("coffer", "backup")
			next.Must("coffer", "restore", "/etc/shop.conf", "--at", id)

			// A later restore does not replace the system either, but the user can look at the old one.
			next.WaitForOutput(3, "files in /etc were not restored", "coffer", "restore", "/etc", "--at", id)
			next.Must("coffer", "restore", "/etc", "--at", id, "--to", "/tmp")
			if next.Succeeds("coffer", "restore", "/bin", "--at", id) {
				t.Error("the restore of the old link /bin reports success")
			}

			for name, want := range map[string]string{
				"etc/passwd":           passwd("1700"),
				"etc/fstab":            "disks of 1700",
				"var/lib/dpkg/status":  "packages of 1700",
				"etc/shop.conf":        "port 80",
				"home/anna/etc/letter": "dear",
				"var/www/index.html":   "welcome",
				"tmp/etc/fstab":        "disks of 1600",
			} {
				if got := next.Read(name); got != want {
					t.Errorf("/%s contains %q, want %q", name, got, want)
				}
			}
			if owner := testuser.New(t).Must("stat", "-c", "%u", next.Path("home/anna")); owner != "1700\n" {
				t.Errorf("the home of anna belongs to %s", owner)
			}

			// A machine may restore its own system.
			next.Write("etc/fstab", "typo")
			next.Must("coffer", "restore", "/etc")
			if got := next.Read("etc/fstab"); got != "disks of 1700" {
				t.Errorf("after a restore of its own backup, /etc/fstab contains %q", got)
			}
		})
	}
}

// The whole machine includes the data in /media at the setup, and asks about what appears there later.
func TestWholeMachineHidesNoData(t *testing.T) {
	t.Parallel()
	m := newServer(t, t.TempDir(), "1600")
	m.Write("media/films/one", "film")
	m.Write("srv/film/Trash/script", "scene")
	m.Must("coffer", append([]string{"setup", "--folder", "/"}, serverFlags...)...)
	m.Must("coffer", "backup")
	m.WaitForOutput(0, "film", "coffer", "restore", "/media/films/one", "--to", "-")
	m.WaitForOutput(0, "scene", "coffer", "restore", "/srv/film/Trash/script", "--to", "-")

	m.Write("media/music/one", "song")
	m.WaitForOutput(1, "/media/music is not backed up", "coffer", "status")
	m.Must("coffer", "dismiss", "--not-backed-up", "/media/music")
	if out, said, _ := m.Run("coffer", "status"); strings.Contains(out+said, "/media/music") {
		t.Errorf("after the answer, the status is:\n%s%s", out, said)
	}
}

// Services must reach an added folder in /var, and some systems keep the home folders there.
func TestOwnFoldersInOldSystem(t *testing.T) {
	t.Parallel()
	for folders, spared := range map[string]string{"/": "/etc, /usr and /var", "/var": "/var"} {
		disk := t.TempDir()
		old := newServer(t, disk, "1600")
		old.Write("var/lib/shop/data/orders", "many")
		old.Write("var/home/anna/letter", "dear")
		must(t, os.Chown(old.Path("var/lib/shop"), 1600, 0))
		must(t, os.Chmod(old.Path("var/lib/shop"), 0o750))
		must(t, os.Chown(old.Path("var/lib"), 1600, 0))
		old.Write("var/lib/www/public/index.html", "welcome")
		must(t, os.Symlink("lib/www", old.Path("var/www")))

		next, id := recoverServer(t, old, disk, folders+" /var/lib/shop/data /var/www/public", spared)

		// The missing directory comes back. Directories and links of the new system stay as they are.
		got := testuser.New(t, "ROOT="+next.Home).Sh(`cd "$ROOT"
			stat -c '%u %a' var/lib/shop; stat -c %u var/lib; readlink vmlinuz`)
		if want := "1700 750\n0\nboot/1700\n"; got != want {
			t.Errorf("%s: got %q, want %q", folders, got, want)
		}

		// An exact restore moves no file of the new system away.
		next.Write("var/lib/new", "installed")
		next.WaitForOutput(3, "were not restored", "coffer", "restore", folders, "--at", id, "--exact")

		for name, want := range map[string]string{
			"var/lib/shop/data/orders":  "many",
			"var/www/public/index.html": "welcome",
			"var/home/anna/letter":      "dear",
			"var/lib/dpkg/status":       "packages of 1700",
			"var/lib/new":               "installed",
		} {
			if got := next.Read(name); got != want {
				t.Errorf("%s: /%s contains %q, want %q", folders, name, got, want)
			}
		}
	}
}

// An added folder is behind a link to a data disk, which the new server lacks at first.
func TestAddedFolderBehindBrokenLink(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	old := newServer(t, disk, "1600")
	old.Write("var/data/shop/orders", "many")
	must(t, os.Symlink("var/data", old.Path("srv")))

	next, _ := recoverServer(t, old, disk, "/ /srv/shop", "/etc, /usr and /var")
	next.WaitForOutput(1, "/srv is a link to var/data, which does not exist", "coffer", "restore", "/srv/shop")

	must(t, os.Mkdir(next.Path("var/data"), 0o755))
	next.Must("coffer", "restore", "/srv/shop")
	if got := next.Read("var/data/shop/orders"); got != "many" {
		t.Errorf("the orders are %q", got)
	}
}

// The last backup of the old server is from after a mass deletion. The hints lead to all files nevertheless.
func TestDeletionInOldSystem(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	old := newServer(t, disk, "1600")
	for i := range 300 {
		old.Write(fmt.Sprintf("var/www/%d.jpg", i), fmt.Sprint("photo ", i))
	}
	old.Must("coffer", append([]string{"setup", "--folder", "/"}, serverFlags...)...)
	old.Must("coffer", "backup")
	testuser.Shell(t, old.Home, "rm var/www/???.jpg var/www/??.jpg")
	old.WaitForOutput(0, "290 files disappeared from /var/www", "coffer", "backup")

	next := newServer(t, disk, "1700")
	_, said, _ := next.Run("coffer", append([]string{"recover"}, serverFlags...)...)
	hint := regexp.MustCompile(`290 files that /var/www had .*\n.* --at (\w+) --missing`).FindStringSubmatch(said)
	if hint == nil {
		t.Fatalf("recover does not report the deletion:\n%s", said)
	}
	next.Run("coffer", "backup") // as the service does
	next.Must("coffer", "restore", "/var/www", "--at", hint[1])
	if pages, err := os.ReadDir(next.Path("var/www")); len(pages) != 300 {
		t.Errorf("%d photos are back, want 300: %v", len(pages), err)
	}
}

// A new server backs up without the old system, whose files can still be restored one folder at a time.
func TestLostFilesOfOldSystem(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	old := newServer(t, disk, "1600")
	old.Write("etc/crypttab", "a disk that is gone")
	for i := range 300 {
		old.Write(fmt.Sprintf("var/www/%d.html", i), "welcome")
	}

	next, id := recoverServer(t, old, disk, "/", "/etc, /usr and /var")
	next.Must("coffer", "backup")
	next.Must("coffer", "restore", "/var/www", "--at", id)
	if got := next.Read("var/www/299.html"); got != "welcome" {
		t.Errorf("the last page contains %q", got)
	}
	if _, err := os.Lstat(next.Path("etc/crypttab")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("/etc/crypttab must be missing: %v", err)
	}
}
