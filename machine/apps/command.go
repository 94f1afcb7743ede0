package apps

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/user"
	"strings"
	"sync"
	"syscall"
	"time"

	"coffer/internal/config"
	"coffer/internal/servicectl"
)

// stopTimeout is how long a command may still run after SIGTERM, before it is killed.
const stopTimeout = 10 * time.Second

// stderrLimit is how many bytes of a command's standard error its error includes.
const stderrLimit = 1000

// ErrNoOutput means that the command whose output is backed up has failed.
var ErrNoOutput = errors.New("nothing was saved")

// ReadOutput runs f's command, with a timeout of one hour, and passes its output to read. The reader returns an error
// instead of io.EOF if the command fails or its output looks truncated, so a bad dump is never saved. The dump of a
// database server is followed by the server's settings; see [Server.settingsAppendix].
func ReadOutput(ctx context.Context, f config.Folder, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	out, in := io.Pipe()

	// If read returns early, these calls close the pipe, stop the command, and wait for it, in this order.
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	defer out.Close()

	running.Go(func() {
		var printed OutputChecker
		err := run(ctx, f.User, f.Command, nil, io.MultiWriter(in, &printed))
		if err = cmp.Or(err, printed.Err()); err != nil {
			err = fmt.Errorf("%w, because %s failed: %w", ErrNoOutput, f.Command[0], err)
		} else if s, isServer := ServerOf(f); isServer {
			_, err = io.WriteString(in, s.settingsAppendix(printed.trailer()))
		}
		in.CloseWithError(err)
	})
	return read(out)
}

// run runs a command as a user, for at most commandTimeout. Its error includes the end of the standard error output.
func run(ctx context.Context, username string, args []string, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	return runUnlimited(ctx, username, args, in, out)
}

// runUnlimited is like [run], without a time limit.
func runUnlimited(ctx context.Context, username string, args []string, in io.Reader, out io.Writer) error {
	cmd, err := prepare(ctx, username, args)
	if err != nil {
		return err
	}
	defer stopGroup(cmd)

	stderr := tail{limit: stderrLimit}
	cmd.Stdin = in
	cmd.Stdout = out
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%w%s", err, stderr.text())
	}
	return nil
}

// prepare returns a command that is ready to run. If username is empty, the command runs as the current user. The
// service runs the command in a separate systemd unit, because the sandbox of the service would restrict it.
func prepare(ctx context.Context, username string, args []string) (*exec.Cmd, error) {
	if underSystemd() {
		return prepareUnit(ctx, username, args, "--pipe", "--wait")
	}

	if !isCurrentUser(username) {
		// This process may have access keys in its environment.
		return stoppable(ctx, asUser(username, args), []string{"PATH=" + os.Getenv("PATH")})
	}
	cmd, err := stoppable(ctx, args, nil)
	if err != nil {
		return nil, err
	}
	newGroup(cmd)
	return cmd, nil
}

// underSystemd reports whether this process belongs to a service, for which systemd sets the variable.
func underSystemd() bool { return os.Getenv("INVOCATION_ID") != "" }

func isCurrentUser(username string) bool {
	me, err := user.Current()
	return username == "" || (err == nil && me.Username == username)
}

// asUser returns the arguments with which root runs args as another user.
func asUser(username string, args []string) []string {
	// Without setsid, this user could take over the command, and type into root's terminal.
	return append([]string{"setsid", "-w", "runuser", "-u", username, "--"}, args...)
}

// prepareUnit returns a command that runs args as the given user in a transient systemd unit, using systemd-run with
// the given options. Canceling ctx stops the unit and waits for it to exit.
func prepareUnit(ctx context.Context, username string, args []string, options ...string) (*exec.Cmd, error) {
	unit := "coffer-command-" + rand.Text()
	manager := "--system"
	if os.Geteuid() != 0 {
		manager = "--user"
	}

	wrapped := []string{
		"systemd-run", manager, "--quiet", "--collect", "--unit=" + unit,
		"--property=TimeoutStopSec=" + stopTimeout.String(),

		// The journal shows the description. Its default is the command line, which may contain a password.
		"--description=Command from coffer's settings",
	}
	wrapped = append(wrapped, options...)

	// System units get $HOME, where programs look for passwords, only if --uid is given.
	if !isCurrentUser(username) {
		wrapped = append(wrapped, "--uid="+username)
	} else if os.Geteuid() == 0 {
		wrapped = append(wrapped, "--uid=0")
	}
	wrapped = append(wrapped, "--", args[0])
	for _, arg := range args[1:] {
		wrapped = append(wrapped, strings.ReplaceAll(arg, "$", "$$")) // otherwise, systemd replaces variables
	}

	cmd, err := stoppable(ctx, wrapped, nil)
	if err != nil {
		return nil, err
	}

	// systemd-run does not forward signals to its unit.
	cmd.Cancel = func() error {
		signalErr := cmd.Process.Signal(syscall.SIGTERM)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*stopTimeout)
		defer cancel()
		return errors.Join(signalErr, servicectl.Run(ctx, "systemctl", manager, "stop", unit))
	}
	return cmd, nil
}

// stoppable returns a command that gets SIGTERM when ctx is done. If the command does not then exit within stopTimeout,
// it is killed. A nil env stands for the environment of this process.
func stoppable(ctx context.Context, args, env []string) (*exec.Cmd, error) {
	path, err := exec.LookPath(args[0])
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, path, args[1:]...)
	cmd.Env = env
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = stopTimeout
	return cmd, nil
}

// tail keeps the last bytes that a command writes.
type tail struct {
	data  []byte
	limit int
}

func (t *tail) Write(p []byte) (int, error) {
	t.data = append(t.data, p...)
	t.data = t.data[max(len(t.data)-t.limit, 0):]
	return len(p), nil
}

// text returns the captured output prefixed with ": ", for appending to an error message, or "" if it is blank.
func (t *tail) text() string {
	if s := strings.TrimSpace(string(t.data)); s != "" {
		return ": " + s
	}
	return ""
}

// commandTimeout is the timeout for configured commands.
const commandTimeout = time.Hour

// TryCommand runs f's command without saving anything, and returns the size of its output and how long it took.
func TryCommand(ctx context.Context, f config.Folder) (size int64, took time.Duration, err error) {
	start := time.Now()
	err = ReadOutput(ctx, f, func(out io.Reader) error {
		size, err = io.Copy(io.Discard, out)
		return err
	})
	return size, time.Since(start), err
}
