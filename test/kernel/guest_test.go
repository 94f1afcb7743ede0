//go:build kernel && linux

package kernel

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"coffer/test/testfiles"
	"coffer/test/testuser"
)

const (
	image = "../../.cache/guest"

	// timeout limits each step. It only ends a test that hangs.
	timeout = 10 * time.Minute
)

var must = testfiles.Must

// guest is a virtual machine. Only the goroutine of its test may use it.
type guest struct {
	t       *testing.T
	dir     string // contains the disks and sockets
	scripts int    // the number of calls of try
	ahead   time.Duration

	qemu     *exec.Cmd
	shell    net.Conn // the second serial port; see init.sh
	statuses *bufio.Reader
	monitor  net.Conn // speaks QMP
	replies  *json.Decoder
}

// newGuest starts a guest with an empty /home.
func newGuest(t *testing.T) *guest {
	// The path of a socket must be short.
	dir, err := os.MkdirTemp("", "guest")
	must(t, err)
	g := &guest{t: t, dir: dir}
	t.Cleanup(func() {
		g.powerOff()
		must(t, os.RemoveAll(dir))
	})

	must(t, os.Mkdir(g.shared(""), 0o700))
	g.host("cp", "init.sh", testuser.Program(t, "coffer"), g.shared(""))
	g.host("mkfs.ext4", "-q", filepath.Join(dir, "home.img"), "4G")
	g.powerOn()
	return g
}

// host runs a program on this machine.
func (g *guest) host(args ...string) {
	output, err := exec.Command(args[0], args[1:]...).CombinedOutput()
	if err != nil {
		g.t.Fatalf("%q: %v: %s", args, err, output)
	}
}

// shared returns the path on this machine of the guest's file /host/name.
func (g *guest) shared(name string) string { return filepath.Join(g.dir, "host", name) }

// powerOn starts the guest, and waits until it accepts commands. No USB disk is plugged in.
//
// With norandmaps, each run of a program has the same addresses, so QEMU translates its code only once.
func (g *guest) powerOn() {
	g.t.Helper()
	shell := g.listen("shell")
	monitor := g.listen("monitor")
	defer shell.Close()
	defer monitor.Close()

	g.qemu = exec.Command("qemu-system-x86_64",
		"-accel", cmp.Or(os.Getenv("ACCEL"), "tcg"), "-cpu", "max",
		"-m", "1500", "-nodefaults", "-display", "none", "-no-reboot",
		"-rtc", "base="+g.now().Format("2006-01-02T15:04:05"),
		"-kernel", image+"/vmlinuz", "-initrd", image+"/initrd.img",
		"-append", "console=ttyS0 loglevel=4 panic=-1 mitigations=off cryptomgr.notests norandmaps",
		"-drive", "if=virtio,format=raw,snapshot=on,file="+image+"/root.img",
		"-drive", "if=virtio,format=raw,cache=unsafe,file="+filepath.Join(g.dir, "home.img"),
		"-virtfs", "local,mount_tag=host,security_model=none,path="+g.shared(""),
		"-device", "qemu-xhci,p2=8,p3=8",
		"-serial", "file:"+filepath.Join(g.dir, "console"),
		"-serial", "unix:"+shell.Addr().String(),
		"-qmp", "unix:"+monitor.Addr().String(),
	)
	g.qemu.Stderr = g.t.Output()
	g.qemu.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(g.t, g.qemu.Start())

	g.shell = g.accept(shell)
	g.statuses = bufio.NewReader(g.shell)
	g.monitor = g.accept(monitor)
	g.replies = json.NewDecoder(g.monitor)
	g.qmp("qmp_capabilities", nil, nil)
	g.readStatus("starting")
}

func (g *guest) listen(name string) *net.UnixListener {
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(g.dir, name)})
	must(g.t, err)
	return listener
}

func (g *guest) accept(listener *net.UnixListener) net.Conn {
	must(g.t, listener.SetDeadline(time.Now().Add(time.Minute)))
	conn, err := listener.Accept()
	if err != nil {
		g.t.Fatalf("QEMU does not start; \"make test-kernel\" builds its guest: %v", err)
	}
	return conn
}

// powerOff cuts the power. The disks keep all writes that have reached them.
func (g *guest) powerOff() {
	if g.qemu == nil || g.qemu.Process == nil {
		return
	}

	_ = g.qemu.Process.Kill() // it may have ended
	_ = g.qemu.Wait()         // it reports the signal
	g.qemu = nil
	for _, conn := range []net.Conn{g.shell, g.monitor} {
		if conn != nil {
			conn.Close()
		}
	}
}

// now returns the time of the guest.
func (g *guest) now() time.Time { return time.Now().Add(g.ahead).UTC() }

// advanceClock advances the clock of the guest.
func (g *guest) advanceClock(d time.Duration) {
	g.ahead += d
	g.run("date -s @%d", g.now().Unix())
}

// qmp sends a command to QEMU, and decodes its answer into result, which may be nil.
func (g *guest) qmp(command string, arguments map[string]any, result any) {
	g.t.Helper()
	request := map[string]any{"execute": command}
	if arguments != nil {
		request["arguments"] = arguments
	}
	must(g.t, g.monitor.SetDeadline(time.Now().Add(timeout)))
	must(g.t, json.NewEncoder(g.monitor).Encode(request))

	// The greeting and the events have neither field.
	var reply struct{ Return, Error json.RawMessage }
	for reply.Return == nil && reply.Error == nil {
		must(g.t, g.replies.Decode(&reply))
	}
	if reply.Error != nil {
		g.t.Fatalf("%s: %s", command, reply.Error)
	}
	if result != nil {
		must(g.t, json.Unmarshal(reply.Return, result))
	}
}

// readStatus waits for the end of a script.
func (g *guest) readStatus(what string) int {
	g.t.Helper()
	must(g.t, g.shell.SetDeadline(time.Now().Add(timeout)))
	line, err := g.statuses.ReadString('\n')
	if err != nil {
		g.t.Fatalf("%s: %v\n%s", what, err, g.console())
	}

	status, err := strconv.Atoi(strings.TrimSpace(line))
	must(g.t, err)
	return status
}

// console returns the last messages of the kernel.
func (g *guest) console() string {
	text, err := os.ReadFile(filepath.Join(g.dir, "console"))
	must(g.t, err)
	return string(text[max(0, len(text)-3000):])
}

// try runs a script of bash as root, and returns its output and exit status. The script ends at its first error. It can
// call the functions of init.sh, and starts as "computer anna".
func (g *guest) try(format string, args ...any) (output string, status int) {
	g.t.Helper()
	g.scripts++
	script := fmt.Sprintf(format, args...)
	must(g.t, os.WriteFile(g.shared(fmt.Sprint(g.scripts, ".sh")), []byte(script), 0o600))
	must(g.t, g.shell.SetDeadline(time.Now().Add(timeout)))
	_, err := fmt.Fprintln(g.shell, g.scripts)
	must(g.t, err)

	status = g.readStatus(script)
	text, err := os.ReadFile(g.shared(fmt.Sprint(g.scripts, ".out")))
	must(g.t, err)
	return string(text), status
}

// run is like try, but ends the test if the script fails.
func (g *guest) run(format string, args ...any) string {
	g.t.Helper()
	output, status := g.try(format, args...)
	if status != 0 {
		g.t.Fatalf("%s\nexits with %d:\n%s\n%s", fmt.Sprintf(format, args...), status, output, g.console())
	}
	return output
}

// expect runs a script that may fail, and requires a text in its output.
func (g *guest) expect(script, want string) {
	g.t.Helper()
	output, _ := g.try("%s", script)
	if !strings.Contains(output, want) {
		g.t.Errorf("%s\ndoes not say %q:\n%s", script, want, output)
	}
}

// plug connects a USB disk of 1 GB, and waits until udev knows it. A disk is empty when its name is first used.
func (g *guest) plug(name string) {
	g.t.Helper()
	g.plugSized(name, "1G")
}

func (g *guest) plugSized(name, size string) {
	g.t.Helper()
	file := filepath.Join(g.dir, name+".img")
	g.host("truncate", "--size="+size, file)

	// QEMU frees the name of a pulled drive only later.
	drive := fmt.Sprint(name, g.scripts)
	add := fmt.Sprintf("drive_add 0 if=none,id=%s,format=raw,cache=unsafe,file.locking=off,file=%s", drive, file)
	g.qmp("human-monitor-command", map[string]any{"command-line": add}, nil)
	g.qmp("device_add", map[string]any{"driver": "usb-storage", "id": name, "drive": drive, "serial": name}, nil)
	g.run(`await test -e "$(usb %s)"`, name)
}

// pull pulls the cable of a USB disk. The guest notices this a moment later.
func (g *guest) pull(name string) {
	g.t.Helper()
	g.qmp("device_del", map[string]any{"id": name}, nil)
}

// writes returns the number of write requests that each USB disk has got since it was plugged in.
func (g *guest) writes() map[string]int {
	var drives []struct {
		Qdev  string
		Stats struct {
			Writes int `json:"wr_operations"`
		}
	}
	g.qmp("query-blockstats", nil, &drives)

	counts := make(map[string]int)
	for _, d := range drives {
		name, _, _ := strings.Cut(strings.TrimPrefix(d.Qdev, "/machine/peripheral/"), "/")
		counts[name] = d.Stats.Writes
	}
	return counts
}
