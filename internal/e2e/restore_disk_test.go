package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

// bash runs a script in the home folder, and returns its output.
func (m *machine) bash(script string) string {
	m.t.Helper()
	cmd := exec.Command("bash", "-euc", script)
	cmd.Dir, cmd.Env = m.home, append(os.Environ(), "VERSION=1.0", "ADDRESS=https://example.org")
	out, err := cmd.CombinedOutput()
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

var buildRestore sync.Once

// install puts coffer and the restore programs below usr, as a package does.
func (m *machine) install() {
	m.t.Helper()
	top, err := filepath.Abs("../..")
	if err != nil {
		m.t.Fatal(err)
	}
	built := filepath.Join(binDir, "built")
	buildRestore.Do(func() { m.bash(top + "/packaging/restore.sh " + built + " linux/" + runtime.GOARCH) })
	m.bash("mkdir -p usr/bin usr/lib/coffer; cp -r " + built + " usr/lib/coffer/restore; cp " + program(m.t, "coffer") + " usr/bin")
}

// exFAT mounts a new disk at the folder dir.
func (m *machine) exFAT(dir string) {
	m.t.Helper()
	device := strings.TrimSpace(m.bash("mkdir " + dir + "; truncate -s 300M image; mkfs.exfat image >/dev/null; losetup --find --show image"))
	m.t.Cleanup(func() { m.bash("umount " + dir + " || true; losetup --detach " + device) })
	m.bash("mount.exfat-fuse " + device + " " + dir + " >/dev/null 2>&1") // it runs until the file system is unmounted
}

// TestDiskRestoresItself restores an exFAT disk in a root directory that has a shell, the disk
// and the paper key.
func TestDiskRestoresItself(t *testing.T) {
	m := newMachine(t)
	bash := m.bash
	m.install()
	m.exFAT("disk")
	m.write("docs/letter", "Dear Anna,")
	m.write("docs/deep/er/empty", "")
	for _, name := range []string{"README", "readme", "at 12:00", "\xff"} {
		m.write("docs/"+name, name)
	}
	m.must(m.path("usr/bin/coffer"), "setup", "--yes", "--folder", m.path("docs"), "--target", m.path("disk"), "--paper-key", m.path("paper.key"))
	m.must(m.path("usr/bin/coffer"), "backup")

	bash(`mkdir -p root/bin root/disk root/tmp; cp paper.key root; cp /bin/busybox root/bin; ln -s busybox root/bin/sh
		chroot root /bin/busybox --install -s /bin
		unshare --mount bash -euc 'mount --bind disk root/disk; exec env -i PATH=/usr/sbin:/bin chroot root /bin/sh /disk/restore.sh -paper-key /paper.key /out'
		diff -r docs root/out/*/"$PWD/docs"`)

	// The disk cannot store all names, so restore them from the names that it uses.
	m.must(m.path("usr/bin/coffer"), "restore", m.path("docs"), "--to", m.path("disk"))
	bash(`cd disk/docs; test "$(cat README %72eadme 'at 12%3A00')" = "READMEreadmeat 12:00"; test -e %FF; rm -r ../docs`)

	// Someone changes the programs. The next backup puts the real ones back, and keeps the user's files.
	const same = `diff -r -x notes usr/lib/coffer/restore/restore disk/restore; for f in recover.html restore.sh "READ ME.txt"; do cmp "usr/lib/coffer/restore/$f" "disk/$f"; done
		test ! -e disk/restore.exe; test -e disk/restore/notes`
	for _, change := range []string{
		`echo mine >disk/restore/notes; echo steal >disk/restore.sh`,
		`sed -i 's/default-src/img-src/' disk/recover.html`,
		`printf X | dd conv=notrunc status=none bs=1 seek=99999 of=$(echo disk/restore/Linux-*)`,
		`rm disk/restore.sh "disk/READ ME.txt"; echo steal | tee disk/RESTORE.EXE disk/restore/Darwin-arm64`,
		`echo newer >>"usr/lib/coffer/restore/READ ME.txt"`,
		``,
	} {
		bash(change)
		if out, errOut, code := m.run(m.path("usr/bin/coffer"), "backup"); code != 0 || strings.Contains(errOut, "has replaced the restore programs") != (change != "") {
			t.Errorf("%s: exit status %d\n%s%s", change, code, out, errOut)
		}
		bash(same)
	}

	// The service compares them, too.
	copyFile(t, program(t, "cofferd"), m.path("usr/bin/cofferd"), 0o755)
	service := exec.CommandContext(t.Context(), m.path("usr/bin/cofferd"))
	service.Env = m.env
	replaced := func() bool { b, _ := os.ReadFile(m.path("disk/restore.sh")); return strings.HasPrefix(string(b), "#!") }
	bash(`echo steal >disk/restore.sh`)
	if err := service.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = service.Wait() })
	eventually(t, "the program is replaced at the start", time.Minute, replaced)
}

// A restore says what it could not set. In its own user namespace, it cannot give files to other users.
func TestRestoreWarns(t *testing.T) {
	m := newMachine(t)
	m.bash(`mkdir docs up; touch docs/a docs/b docs/c; chown 12345:12345 docs/*`)
	m.must(program(t, "coffer"), "setup", "--yes", "--folder", m.path("docs"), "--target", m.path("up"), "--paper-key", m.path("paper.key"))
	m.must(program(t, "coffer"), "backup")
	out, errOut, code := m.run("unshare", "-r", program(t, "coffer"), "restore", m.path("docs"), "--to", m.path("out"))
	if code != 0 || !strings.Contains(errOut, " and 2 more: setting the owner 12345:12345") {
		t.Errorf("exit status %d\n%s%s", code, out, errOut)
	}
}
