package e2e

import (
	"runtime"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// recoveryPageName is the name of recover.html on a disk.
const recoveryPageName = "Open the photos.html"

// install puts coffer and the restore programs below ~/usr, as a package does.
func (m *machine) install() {
	m.T.Helper()

	// Only the tests in browsers need libheif. The others also run if its download fails.
	const script = `LIBHEIF=optional VERSION=1.0 ADDRESS=https://example.org packaging/restore.sh "$OUT/restore" linux/`
	built := testuser.Build(m.T, "test/restore", script+runtime.GOARCH)
	m.Sh("mkdir -p usr/bin usr/lib/coffer; cp -r " + built + "/restore usr/lib/coffer; cp -P $(which coffer cofferd) usr/bin")
}

// exFAT mounts a new disk at the folder dir.
func (m *machine) exFAT(dir string) {
	m.T.Helper()
	need.Disks(m.T)
	need.FUSE(m.T)
	need.Programs(m.T, "mkfs.exfat", "mount.exfat-fuse")
	m.Sh("mkdir " + dir + "; mount.exfat-fuse " + m.Loop("300M", "mkfs.exfat") + " " + dir + " >/dev/null 2>&1") // it runs until the file system is unmounted
	m.T.Cleanup(func() { m.Sh("! mountpoint -q " + dir + " || umount --lazy " + dir) })
}

// TestRestoreProgramsOnDisk restores an exFAT disk in a root directory that has a shell, the disk
// and the paper key.
func TestRestoreProgramsOnDisk(t *testing.T) {
	need.Slow(t)
	need.Disks(t)
	need.Programs(t, "/bin/busybox")
	t.Parallel()
	m := newMachine(t)
	m.install()
	m.exFAT("disk")
	m.Write("docs/letter", "Dear Anna,")
	m.Write("docs/deep/er/empty", "")
	for _, name := range []string{"README", "readme", "at 12:00", "\xff"} {
		m.Write("docs/"+name, name)
	}
	m.Must(m.Path("usr/bin/coffer"), "setup", "--yes", "--folder", m.Path("docs"), "--target", m.Path("disk"), "--paper-key", m.Path("paper.key"))
	m.Must(m.Path("usr/bin/coffer"), "backup")

	m.Sh(`mkdir -p root/bin root/disk root/tmp; cp paper.key root; cp /bin/busybox root/bin; ln -s busybox root/bin/sh
		chroot root /bin/busybox --install -s /bin
		unshare --mount bash -euc 'mount --bind disk root/disk; exec env -i PATH=/usr/sbin:/bin chroot root /bin/sh /disk/restore.sh -paper-key /paper.key /out'
		diff -r docs root/out/*/"$PWD/docs"`)

	// The names stand for Go, a module, code that a module has copied, and a word list.
	for _, name := range []string{"Go Authors", "Klaus Post", "internal/snapref", "Electronic Frontier"} {
		m.Must("grep", "-q", name, "disk/restore/LICENCES.txt")
	}

	// The disk cannot store all names, so restore them from the names that it uses.
	m.Must(m.Path("usr/bin/coffer"), "restore", m.Path("docs"), "--to", m.Path("disk"))
	m.Sh(`cd disk/docs; test "$(cat README %72eadme 'at 12%3A00')" = "READMEreadmeat 12:00"; test -e %FF; rm -r ../docs`)

	// Someone changes the programs. The next backup puts the real ones back, and keeps the user's files.
	const same = `diff -r -x notes usr/lib/coffer/restore/restore disk/restore; for f in "Open the photos.html" restore.sh "READ ME.txt"; do cmp "usr/lib/coffer/restore/$f" "disk/$f"; done
		test ! -e disk/restore.exe; test -e disk/restore/notes`
	for _, change := range []string{
		`echo mine >disk/restore/notes; echo steal >disk/restore.sh`,
		`test -s disk/restore/reader.py; echo steal >disk/restore/reader.py`,
		`sed -i 's/default-src/img-src/' disk/Open*.html`,
		`printf X | dd conv=notrunc status=none bs=1 seek=99999 of=$(echo disk/restore/Linux-*)`,
		`rm disk/restore.sh "disk/READ ME.txt"; echo steal | tee disk/RESTORE.EXE disk/restore/Darwin-arm64`,
		`echo newer >>"usr/lib/coffer/restore/READ ME.txt"`,
		``,
	} {
		m.Sh(change)
		tampers := strings.Contains(change, "disk/")
		if out, errOut, code := m.Run(m.Path("usr/bin/coffer"), "backup"); code != 0 || strings.Contains(errOut, "were not the ones") != tampers {
			t.Errorf("%s: exit status %d\n%s%s", change, code, out, errOut)
		}
		m.Sh(same)
	}

	// The service compares them, too.
	m.Write("disk/restore.sh", "steal")
	m.Start(m.Path("usr/bin/cofferd"))
	m.WaitForOutput(0, "#!", "cat", "disk/restore.sh")
}

// Each folder with backups gets the specification, also if its disk gets no restore programs.
func TestFolderHasSpecification(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := newMachine(t)
	m.install()
	m.Write("docs/letter", "Dear Anna,")
	m.Sh(`mkdir disk; usr/bin/coffer setup --yes --folder "$PWD/docs" --target "$PWD/disk" --paper-key paper.key
		test "$(ls disk/specification | wc -l)" = 5`)

	// A backup repairs the documents of its own release, and keeps those of others.
	m.Sh(`cd disk/specification; rm backup-*; echo other | tee seal-FORMAT-{1.0,2.0}.md; cd ../..
		usr/bin/coffer backup; usr/bin/coffer check
		rm disk/specification/seal-FORMAT-2.0.md
		diff -r usr/lib/coffer/restore/specification disk/specification`)

	// It follows no link out of the disk.
	m.Sh(`rm -r disk/specification; mkdir outside; ln -s ../outside disk/specification
		usr/bin/coffer backup; rmdir outside`)
}

// A restore says once who owns the files now. In its own user namespace, it cannot give files to other users.
func TestRestoreNamesNewOwner(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	need.Namespaces(t)
	t.Parallel()
	m := newMachine(t)
	m.Sh(`mkdir docs up; touch docs/a docs/b docs/c; chown 12345:12345 docs/*`)
	m.Must("coffer", "setup", "--yes", "--folder", m.Path("docs"), "--target", m.Path("up"), "--paper-key", m.Path("paper.key"))
	m.Must("coffer", "backup")
	out, errOut, code := m.Run("unshare", "-r", "coffer", "restore", "docs/a", "docs/b", "--to", m.Path("out"))
	const want = "The restored files of the user 12345 now belong to you (root)."
	if code != 0 || !strings.Contains(out, "✓") || strings.Count(out, want) != 1 || strings.Contains(errOut, "!") {
		t.Errorf("exit status %d\n%s%s", code, out, errOut)
	}
}
