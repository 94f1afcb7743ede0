package keys_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

// killAtWrite runs cmd, and kills it when it is about to rename, link or delete a file for the nth time. It reports
// whether cmd got that far.
func killAtWrite(t *testing.T, cmd *exec.Cmd, n int) (killed bool) {
	t.Helper()
	runtime.LockOSThread() // only this thread may trace cmd
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = &syscall.SysProcAttr{Ptrace: true, Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for pid := cmd.Process.Pid; ; {
		var status unix.WaitStatus
		thread, err := unix.Wait4(-pid, &status, unix.WALL, nil)
		signal := 0
		switch stop := status.StopSignal(); {
		case err == unix.EINTR:
			continue
		case err != nil:
			t.Fatal(err)
		case !status.Stopped() && thread == pid:
			if !killed && status.ExitStatus() != 0 {
				t.Fatalf("%s: exit status %d", cmd, status.ExitStatus())
			}
			return killed
		case stop == unix.SIGTRAP|0x80:
			var call [88]byte // struct ptrace_syscall_info
			unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_GET_SYSCALL_INFO, uintptr(thread), uintptr(len(call)), uintptr(unsafe.Pointer(&call)), 0, 0)
			writes := []uint64{unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2, unix.SYS_LINKAT, unix.SYS_UNLINKAT}
			if call[0] == unix.PTRACE_SYSCALL_INFO_ENTRY && slices.Contains(writes, binary.NativeEndian.Uint64(call[24:])) {
				if n--; n == 0 {
					killed = cmd.Process.Kill() == nil
				}
			}
		case stop == unix.SIGTRAP:
			_ = unix.PtraceSetOptions(thread, unix.PTRACE_O_TRACECLONE|unix.PTRACE_O_TRACESYSGOOD|unix.PTRACE_O_EXITKILL)
		case stop != unix.SIGSTOP: // a new thread starts with SIGSTOP
			signal = int(stop)
		}
		_ = unix.PtraceSyscall(thread, signal) // the thread may have ended
	}
}

// TestKillReplaceKey kills "key replace" at each write, while a backup runs.
func TestKillReplaceKey(t *testing.T) {
	need.Slow(t)
	for n, killed := 1, true; killed; n++ {
		p, next := clitest.NewSetUpUser(t), filepath.Join(t.TempDir(), "next")
		target, old, text := p.Path("target"), p.Home+".key", fmt.Sprint("write ", n)
		p.SaveLetter("dear")
		p.Write("letter", text)
		// The backup waits after it has chosen its key. Otherwise, it may do some writes of "key replace" itself.
		gate := filepath.Join(t.TempDir(), "gate")
		wait := fmt.Sprintf("mkdir %s || exit 0; while [ -e %[1]s ] && [ ! -e %[1]s/open ]; do sleep 0.05; done", gate)
		backup := p.Cmd("backup")
		if err := errors.Join(config.Edit(p.Open().File, func(u *config.Settings) { u.Folders[0].Before = wait }), backup.Start()); err != nil {
			t.Fatal(err)
		}
		testuser.Eventually(t, "the backup", func() bool { return disk.Exists(gate) })
		killed = killAtWrite(t, p.Cmd("key", "replace", "--paper-key", next), n)
		if err := errors.Join(os.WriteFile(filepath.Join(gate, "open"), nil, 0o600), backup.Wait()); err != nil {
			t.Fatalf("%s: the backup: %v", text, err)
		}

		// If the new key was announced before the kill, the recovery with the old one has a gap.
		status := cli.ExitOK
		if notes, err := filepath.Glob(filepath.Join(target, "repo/*/newer/*")); err != nil || len(notes) > 0 {
			status = cli.ExitIncomplete
		}
		p.RecoverWithStatus(status, text, target, old)
		if _, err := os.Stat(next); err != nil { // the key in use is always on paper
			p.Coffer(cli.ExitOK, "key", "try", "--paper-key", old)
		}
		p.Coffer(cli.ExitOK, "key", "replace", "--paper-key", next)

		// The recovery with the new key has a gap, unless the backup has already used this key.
		status = cli.ExitIncomplete
		if saved, err := os.ReadDir(filepath.Join(target, "repo", p.Open().Ring.Profile().Repository.String(), "snapshots")); err == nil && len(saved) > 0 {
			status = cli.ExitOK
		}
		p.RecoverWithStatus(status, text, target, next)
		p.Coffer(cli.ExitOK, "backup")
		p.SaveLetter("only the new key")
		p.MustRecover("only the new key", target, next)
		p.RecoverWithStatus(cli.ExitIncomplete, text, target, old)
		if !killed && n < 8 {
			t.Errorf("only %d writes were found", n-1)
		}
	}
}
