package daemon

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/coverage"
	machinesetup "coffer/machine/setup"
	"coffer/machine/sheet"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testsystem"
	"coffer/test/testuser"
)

// yearUser works from nine to five on a computer that is backed up as a whole.
type yearUser struct {
	t       *testing.T
	machine *machine.Machine
	checks  checkup.Monitor
	state   state

	notified []string
}

func newYearUser(t *testing.T) *yearUser {
	t.Setenv("PATH", "/bin") // without Docker
	testsystem.MountDisk(t, "/mnt/backup")
	testfiles.Write(t, "/home/anna", "letter", "Dear Ben,")
	whole, err := machinesetup.NewFolder("/")
	testfiles.Must(t, err)

	settings := &config.Settings{
		StateDir: "/var/lib/coffer",
		CacheDir: "/var/cache/coffer",
		Folders:  []config.Folder{whole},
		Targets:  []config.Target{{Name: "disk", Path: "/mnt/backup/coffer"}},
	}
	key := seal.NewKey()
	m, err := machinesetup.Create(t.Context(), "/etc/coffer/coffer.toml", settings, key, keyring.Method{Kind: keyring.MethodPaper})
	testfiles.Must(t, err)
	testfiles.Must(t, sheet.RecordKey(m.Settings.StateDir, sheet.KeyPage(key, m.Settings.Targets)))
	return &yearUser{t: t, machine: m}
}

func (u *yearUser) reload() {
	var err error
	u.machine, err = machine.Open(u.machine.File, machine.Options{})
	testfiles.Must(u.t, err)
}

func (u *yearUser) backUp() {
	folder := u.machine.Settings.Folders[0]
	_, _, err := u.machine.Targets()[0].Backup(u.t.Context(), folder, u.machine.BackupOptions(folder))
	testfiles.Must(u.t, err)
}

// work lets the hours of a day pass, in each of which the service runs its checks.
func (u *yearUser) work(day int) {
	for hour := range 8 {
		u.checks.RunDue(u.t.Context(), u.machine)
		clock := time.Duration(day*24+9+hour) * time.Hour
		updates, _ := u.state.updateProblems(u.checks.Problems(u.machine), clock, u.machine.Settings.Notify)
		for change, problems := range updates {
			for _, p := range problems {
				u.notified = append(u.notified, fmt.Sprintf("day %d: %s: %s", day, change, p.Text))
			}
		}
		time.Sleep(time.Hour)
	}
}

// mountShare mounts a share that nobody serves, so that any access to it fails.
func mountShare(t *testing.T, dir string) {
	testfiles.Must(t, os.MkdirAll(dir, 0o700))
	fuse, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	testfiles.Must(t, err)
	testfiles.Must(t, unix.Mount("server", dir, "fuse.sshfs", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", fuse.Fd())))
	testfiles.Must(t, fuse.Close())
}

// Sticks, shares and test databases come and go for a year. The user hears only of the one share that stays.
func TestOrdinaryYearIsQuiet(t *testing.T) {
	need.Nightly(t)
	need.FUSE(t)
	if !testuser.Isolate(t) {
		return
	}
	testsystem.Enter(t)

	synctest.Test(t, func(t *testing.T) {
		u := newYearUser(t)
		for day := 1; day <= 365; day++ {
			testfiles.Write(t, "/home/anna", "diary", fmt.Sprint(day))

			leave := func() {}
			unmount := func(dir string) func() { return func() { testfiles.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) } }
			switch day % 7 {
			case 1:
				leave = testsystem.PlugIn(t, "/media/anna/Stick", "slides")
			case 3:
				mountShare(t, "/home/anna/Office")
				leave = unmount("/home/anna/Office")
			case 4:
				testsystem.MountDisk(t, "/run/media/anna/Windows", "boot.ini")
				leave = unmount("/run/media/anna/Windows")
			}
			if day%30 == 0 {
				testfiles.Write(t, "/home/anna/shop/db", "PG_VERSION", "17")
				testfiles.Write(t, "/home/anna/shop/db", "postmaster.pid", "1")
			}

			switch day {
			case 100:
				testfiles.Must(t, config.Edit(u.machine.File, func(s *config.Settings) { s.Keep = config.Keep{All: true} }))
				u.reload()
			case 200:
				mountShare(t, "/mnt/nas")
			case 203:
				_, err := coverage.AcceptMissing(t.Context(), u.machine, "/mnt/nas")
				testfiles.Must(t, err)
				u.reload()
			}

			if day%5 == 0 {
				u.backUp()
			}
			u.work(day)

			leave()
			testfiles.Must(t, os.RemoveAll("/home/anna/shop/db/postmaster.pid"))
			time.Sleep(16 * time.Hour)
		}

		const share = "/mnt/nas is not backed up: it is a share or a cloud drive."
		if want := []string{"day 201: problem: " + share, "day 203: solved: " + share}; !slices.Equal(u.notified, want) {
			t.Errorf("the notifications are %q, want %q", u.notified, want)
		}
	})
}
