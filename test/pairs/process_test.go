package pairs

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/app/op"
	"coffer/backup/maintenance"
	"coffer/daemon/daemontest"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/env"
	"coffer/machine"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/upstream"
	"coffer/upstream/open"
)

// The test binary doubles as coffer. These variables tell it what to do besides.
const (
	stopVariable   = "PAIRS_STOP"   // the call before which it stops, such as "put snapshots 2"
	fullVariable   = "PAIRS_FULL"   // see [operation]
	choiceVariable = "PAIRS_CHOICE" // likewise
	timeVariable   = "PAIRS_TIME"   // makes a backup to the first target that bears this time
	tagVariable    = "PAIRS_TAG"    // names that backup
)

// The process prints callPrefix and the call before each storage call, and stoppedLine once it has stopped. It continues at
// the end of its input. If that has the word dieWord, it is killed after the call.
const (
	callPrefix  = "@call "
	stoppedLine = "@stopped"
	dieWord     = "die"
)

func TestMain(m *testing.M) {
	testvault.UseCheapHashes()
	testuser.Main(m, "coffer", func() { os.Exit(runOperation(os.Args[1:])) })
}

// runOperation is the main function of an operation's process.
func runOperation(args []string) int {
	env.Set(&storage{stop: os.Getenv(stopVariable), counts: make(map[string]int)})
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	var err error
	switch {
	case args[0] == "task":
		err = runTask(ctx, args[1])
	case os.Getenv(timeVariable) != "":
		err = backUpAt(ctx, os.Getenv(timeVariable))
	default:
		o := cli.Options{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}
		if choice := os.Getenv(choiceVariable); choice != "" {
			o.Prepare = func(s *op.Session) {
				s.Frontend = user{s.Frontend, choice}
				s.Interactive = true
			}
		}
		return cli.Run(ctx, args, o)
	}
	if err != nil {
		fmt.Println(err)
		return cli.ExitFailed
	}
	return cli.ExitOK
}

// runTask runs a task on the first target. Like the service, it tries again with the current settings while the maintenance
// lock is held.
func runTask(ctx context.Context, name string) error {
	announce := sync.OnceFunc(func() { fmt.Println("Waiting for the lock.") })
	for {
		m, err := machine.Open(config.SettingsFile(), machine.Options{Service: true})
		if err != nil {
			return err
		}
		_, err = daemontest.RunTask(ctx, m, name, m.Targets()[0].Name, maintenance.Subset{})
		if !errors.Is(err, machine.ErrMaintenanceBusy) {
			return err
		}
		announce()

		// Settings that were read while the lock was held may be out of date.
		lock, err := m.LockMaintenance(ctx, "a test", func() {})
		if err != nil {
			return err
		}
		lock.Release()
	}
}

func backUpAt(ctx context.Context, at string) error {
	m, err := machine.Open(config.SettingsFile(), machine.Options{})
	if err != nil {
		return err
	}
	folder := m.Settings.Folders[0]
	o := m.BackupOptions(folder)
	o.Tags = strings.Fields(os.Getenv(tagVariable))
	o.SkipUnchanged = false // as for every named backup
	if o.Time, err = time.Parse(time.RFC3339, at); err != nil {
		return err
	}
	_, _, err = m.Targets()[0].Backup(ctx, folder, o)
	return err
}

// user makes one choice and confirms it, or cancels if it is not offered.
type user struct {
	ask.Frontend
	choice string
}

func (u user) Ask(_ context.Context, s ask.Screen) (ask.Answer, error) {
	if s.Decision != nil {
		return ask.Answer{ask.Accepted}, nil
	}
	for _, c := range s.Choices() {
		if strings.Contains(c.Name, u.choice) {
			return ask.Answer{c.Value}, nil
		}
	}
	return nil, context.Canceled
}

// storage implements [open.Env]. It names each call to any target by its kind and number, and stops at one of them.
type storage struct {
	stop    string
	refused atomic.Bool // a pack has been refused

	mu     sync.Mutex // held while the process is stopped, so that its other calls wait too
	counts map[string]int
}

func (s *storage) WrapBackend(_ string, f open.Folder) open.Folder { return backend{f, s} }

var objectKind = regexp.MustCompile(`packs|index|snapshots|tombstones`)

// enter is called before a storage call, and its result after it.
func (s *storage) enter(method, name string) (leave func()) {
	s.mu.Lock()
	kind := strings.TrimSpace(method + " " + objectKind.FindString(name))
	s.counts[kind]++
	call := fmt.Sprint(kind, " ", s.counts[kind])
	fmt.Println(callPrefix + call)

	if call == s.stop {
		fmt.Println(stoppedLine)
		if order, _ := io.ReadAll(os.Stdin); string(order) == dieWord {
			return func() { os.Exit(-1) } // like a kill, this runs no deferred call
		}
	}
	s.mu.Unlock()
	return func() {}
}

type backend struct {
	open.Folder
	storage *storage
}

func (b backend) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	defer b.storage.enter("put", name)()
	if os.Getenv(fullVariable) != "" && strings.Contains(name, "/packs/") && !b.storage.refused.Swap(true) {
		return upstream.Info{}, upstream.ErrFull
	}
	return b.Folder.Put(ctx, name, body, size, o)
}

func (b backend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	defer b.storage.enter("get", name)()
	return b.Folder.Get(ctx, name, off, n)
}

func (b backend) Head(ctx context.Context, name string) (upstream.Info, error) {
	defer b.storage.enter("head", name)()
	return b.Folder.Head(ctx, name)
}

// List stops only before a listing, because fn may make other calls.
func (b backend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	b.storage.enter("list", prefix)()
	return b.Folder.List(ctx, prefix, after, fn)
}

func (b backend) Delete(ctx context.Context, name string) error {
	defer b.storage.enter("delete", name)()
	return b.Folder.Delete(ctx, name)
}

// process is the test's side of a running operation.
type process struct {
	t     *testing.T
	cmd   *exec.Cmd
	input io.WriteCloser
	lines chan string // its output; closed at the end
	hang  *time.Timer

	calls  []string
	output []string // the other lines
	status int
}

func startProcess(t *testing.T, cmd *exec.Cmd) *process {
	p := &process{t: t, cmd: cmd, lines: make(chan string, 10000)}
	output, err := cmd.StdoutPipe()
	testfiles.Must(t, err)
	cmd.Stderr = cmd.Stdout
	p.input, err = cmd.StdinPipe()
	testfiles.Must(t, err)
	testfiles.Must(t, cmd.Start())

	p.hang = time.AfterFunc(testuser.Timeout, func() { cmd.Process.Kill() })
	go func() {
		defer close(p.lines)
		for s := bufio.NewScanner(output); s.Scan(); {
			p.lines <- s.Text()
		}
	}()
	return p
}

// runUntil lets the process run until it prints a line that starts with prefix, and reports whether it has. Otherwise, it has
// ended.
func (p *process) runUntil(prefix string) bool {
	for line := range p.lines {
		if call, isCall := strings.CutPrefix(line, callPrefix); isCall {
			p.calls = append(p.calls, call)
			continue
		}
		p.output = append(p.output, line)
		if strings.HasPrefix(line, prefix) {
			return true
		}
	}
	return false
}

// resume lets a stopped process continue. order is empty or dieWord.
func (p *process) resume(order string) {
	io.WriteString(p.input, order)
	p.input.Close()
}

// wait waits for the end of the process, and fails the test if it hangs.
func (p *process) wait() *process {
	p.runUntil("\n")
	p.cmd.Wait()
	p.status = p.cmd.ProcessState.ExitCode()
	crashed := slices.ContainsFunc(p.output, func(line string) bool { return strings.HasPrefix(line, "panic: ") })
	if !p.hang.Stop() || crashed {
		p.t.Fatalf("a deadlock or a crash in %s", p)
	}
	return p
}

func (p *process) String() string {
	return fmt.Sprintf("coffer %s (status %d)\n\t%s", strings.Join(p.cmd.Args[1:], " "), p.status, strings.Join(p.output, "\n\t"))
}
