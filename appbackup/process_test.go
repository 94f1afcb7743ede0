//go:build linux

package appbackup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/test/need"
)

// appVariable makes the test program an app that makes one call. It contains an appProcess.
const appVariable = "COFFER_TEST_APP"

func init() {
	encoded := os.Getenv(appVariable)
	if encoded == "" {
		return
	}

	app := new(appProcess)
	err := json.Unmarshal([]byte(encoded), app)
	if err == nil {
		err = app.main()
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}

	status, _ := os.ReadFile("/proc/self/status")
	fmt.Printf("%s", status)
	os.Exit(0)
}

// appProcess is an app that can run in a process of its own. It is its own Data, and its Drive is a folder.
type appProcess struct {
	Home      string // contains the folders state, media and data
	Drive     string
	DeviceKey []byte
	Method    string // "Run" or "Restore"

	KillAt   int  // the process is killed at this request or call of Import, from 1; 0: never
	SlowLine bool // packs take time, and the process is killed after the first checkpoint that has a new one

	export func(dir string) error // replaces Export, unless it is nil

	mu       sync.Mutex
	steps    int
	sentPack bool
}

func newAppProcess(t testing.TB, dir, drive string) *appProcess {
	app := &appProcess{Home: dir, Drive: drive, DeviceKey: randomBytes(32)}
	for _, name := range []string{"media", "data"} {
		must(t, os.MkdirAll(app.path(name), 0o700))
	}
	return app
}

func (a *appProcess) path(name string) string { return filepath.Join(a.Home, name) }

func (a *appProcess) config() Config {
	return Config{StateDir: a.path("state"), DeviceKey: a.DeviceKey, Drive: a, Data: a, Files: a.path("media")}
}

// inProcess returns the same app in the process of the test.
func (a *appProcess) inProcess(t testing.TB) *phone {
	p := &phone{t: t, config: a.config()}
	p.restart()
	return p
}

func (a *appProcess) main() error {
	if a.SlowLine {
		checkpointEvery = 20 * time.Millisecond
	}
	b, err := Open(a.config())
	if err != nil {
		return err
	}

	if a.Method == "Restore" {
		return b.Restore(context.Background(), RestoreOptions{})
	}
	return b.Run(context.Background())
}

// start makes a call in a new process. The output of a call that succeeds is the status of the process.
func (a *appProcess) start(t testing.TB, method string, env ...string) (output string, killed bool, err error) {
	a.Method = method
	encoded, err := json.Marshal(a)
	must(t, err)
	program, err := os.Executable()
	must(t, err)

	cmd := exec.Command(program)
	cmd.Env = append(append(os.Environ(), env...), appVariable+"="+string(encoded))
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState != nil && cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL {
		return string(out), true, nil
	}
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return string(out), false, err
}

// peakMemory returns the largest resident size in the status of a process, in bytes.
func peakMemory(t testing.TB, status string) int {
	kibibytes, err := strconv.Atoi(regexp.MustCompile(`VmHWM:\s*(\d+) kB`).FindStringSubmatch(status)[1])
	must(t, err)
	return kibibytes << 10
}

func killSelf() {
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	time.Sleep(time.Hour)
}

func (a *appProcess) step() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.steps++
	if a.steps == a.KillAt {
		killSelf()
	}
}

func (a *appProcess) Export(_ context.Context, dir string) error {
	if a.export != nil {
		return a.export(dir)
	}
	return os.CopyFS(dir, os.DirFS(a.path("data")))
}

func (a *appProcess) Import(_ context.Context, dir string) error {
	if err := os.RemoveAll(a.path("data")); err != nil {
		return err
	}
	a.step()
	defer a.step()
	return os.Rename(dir, a.path("data"))
}

func (a *appProcess) Put(_ context.Context, name string, data []byte) (string, error) {
	a.step()
	if a.SlowLine {
		a.mu.Lock()
		defer a.mu.Unlock()
		if len(data) > 1<<20 {
			time.Sleep(100 * time.Millisecond)
			a.sentPack = true
		}
		if a.sentPack && strings.Contains(name, backuptest.SnapshotDir) {
			defer killSelf()
		}
	}

	file := filepath.Join(a.Drive, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return "", err
	}
	if err := os.WriteFile(file+"~", data, 0o600); err != nil {
		return "", err
	}
	return name, os.Rename(file+"~", file)
}

func (a *appProcess) Get(_ context.Context, id string, offset, length int64) ([]byte, error) {
	a.step()
	file, err := os.Open(filepath.Join(a.Drive, id))
	if err != nil {
		return nil, err
	}
	defer file.Close()

	data := make([]byte, length)
	_, err = file.ReadAt(data, offset)
	return data, err
}

func (a *appProcess) List(context.Context) (all []Object, err error) {
	a.step()
	err = fs.WalkDir(os.DirFS(a.Drive), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.HasSuffix(name, "~") {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		all = append(all, Object{ID: name, Name: name, Size: info.Size(), Time: info.ModTime()})
		return nil
	})
	return all, err
}

func (a *appProcess) Delete(_ context.Context, id string) error {
	a.step()
	return os.Remove(filepath.Join(a.Drive, id))
}

// driveSize returns the bytes in the drive.
func (a *appProcess) driveSize(t testing.TB) (total int64) {
	all, err := a.List(t.Context())
	must(t, err)
	for _, o := range all {
		total += o.Size
	}
	return total
}

func TestKilledRestores(t *testing.T) {
	need.Slow(t)
	drive := fastTempDir(t)
	old := newAppProcess(t, fastTempDir(t), drive)
	sender := old.inProcess(t)
	for i := range 10 {
		sender.addFile(fmt.Sprintf("album/%d.jpg", i), randomText(100_000))
	}
	sender.addFile("video.mp4", randomText(12<<20))
	must(t, os.WriteFile(old.path("data/chat"), randomBytes(1<<20), 0o600))
	key := sender.turnOn()
	must(t, sender.Run(t.Context()))
	want := sender.files()

	app := newAppProcess(t, fastTempDir(t), drive)
	p := app.inProcess(t)
	must(t, p.UnlockWithKey(t.Context(), key))
	for app.KillAt = 1; ; app.KillAt++ {
		_, killed, err := app.start(t, "Restore")
		must(t, err)
		if !killed {
			break
		}

		if state := p.status().State; state != Restoring {
			t.Fatalf("kill %d: the state is %q", app.KillAt, state)
		}

		// Only root could read the temporary files next to these.
		for name, whole := range want {
			content, err := os.ReadFile(filepath.Join(p.config.Files, name))
			if os.IsNotExist(err) {
				continue
			}
			must(t, err)
			if string(content) != whole {
				t.Fatalf("kill %d: %s is visible before it is complete", app.KillAt, name)
			}
		}
	}

	t.Logf("%d restores were killed", app.KillAt-1)
	app.KillAt = 0
	if !maps.Equal(p.files(), want) || !maps.Equal(readTree(t, app.path("data")), readTree(t, old.path("data"))) {
		t.Error("the files differ")
	}
	must(t, p.Run(t.Context()))
}

// Each run is killed after it has sent a few packs. So the backup ends only if each run keeps a part of the video.
func TestKilledBackupsOfLargeVideo(t *testing.T) {
	need.Slow(t)
	// The scan does not wait while a checkpoint is published. So on a busy machine, the first run may send the whole
	// video, which proves nothing. A larger video gives the checkpoints more time.
	for megabytes := 32; megabytes <= 128; megabytes *= 2 {
		if kills := backUpVideoWithKills(t, megabytes); kills >= 2 {
			return
		}
	}
	t.Error("no video needed more than two runs")
}

// backUpVideoWithKills repeats a backup over a slow line until it ends, and restores the video on another phone.
func backUpVideoWithKills(t *testing.T, megabytes int) (kills int) {
	app := newAppProcess(t, fastTempDir(t), fastTempDir(t))
	p := app.inProcess(t)
	p.addFile("video.mp4", randomText(megabytes<<20))
	must(t, os.WriteFile(app.path("data/chat"), []byte("monday"), 0o600))
	key := p.turnOn()

	app.SlowLine = true
	for ; ; kills++ {
		_, killed, err := app.start(t, "Run")
		must(t, err)
		if !killed {
			break
		}
		if status := p.status(); kills == megabytes || status.LastBackup.IsZero() || status.MissingCount != 1 {
			t.Fatalf("after %d kills, the status is %+v", kills, p.status())
		}
	}
	app.SlowLine = false
	t.Logf("%d backups were killed, and the drive has %d MiB", kills, app.driveSize(t)>>20)

	next := newAppProcess(t, fastTempDir(t), app.Drive).inProcess(t)
	must(t, next.UnlockWithKey(t.Context(), key))
	must(t, next.Restore(t.Context(), RestoreOptions{}))
	if !maps.Equal(next.files(), p.files()) {
		t.Error("the video differs")
	}
	return kills
}

func TestCallInOtherProcessIsBusy(t *testing.T) {
	app := newAppProcess(t, fastTempDir(t), fastTempDir(t))
	p := app.inProcess(t)
	p.turnOn()

	app.export = func(string) error {
		output, _, _ := app.start(t, "Run")
		return errors.New(output)
	}
	wantCode(t, p.Run(t.Context()), ErrFailed, "busy: ")
}
