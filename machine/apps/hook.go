package apps

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"sync"

	"coffer/internal/config"
)

// Hooks runs the "before" and "after" commands of a folder around its backups. Backups that overlap share them: the first to
// start runs Before, and the last to finish runs After. A nil *Hooks runs nothing.
type Hooks struct {
	Before, After func(context.Context) error

	mu      sync.Mutex // held while a command runs
	running int        // number of backups between the commands
}

// NewHooks returns the hooks that run the commands of f with [RunHook].
func NewHooks(stateDir string, f config.Folder) *Hooks {
	command := func(line string) func(context.Context) error {
		return func(ctx context.Context) error {
			if line == "" {
				return nil
			}
			return RunHook(ctx, stateDir, f.User, line)
		}
	}
	return &Hooks{Before: command(f.Before), After: command(f.After)}
}

// Around calls backUp between the commands, unless Before fails. After runs even then, because Before may have partly
// succeeded, and also if ctx is done.
func (h *Hooks) Around(ctx context.Context, backUp func() error) (err error) {
	if h == nil {
		return backUp()
	}
	if err := h.enter(ctx); err != nil {
		return err
	}
	defer func() { err = h.leave(ctx, err) }()
	return backUp()
}

func (h *Hooks) enter(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.running == 0 {
		if err := h.Before(ctx); err != nil {
			return h.runAfter(ctx, fmt.Errorf("the command before the backup failed: %w", err))
		}
	}
	h.running++
	return nil
}

func (h *Hooks) leave(ctx context.Context, result error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.running--
	if h.running > 0 {
		return result
	}
	return h.runAfter(ctx, result)
}

// runAfter runs After, and adds its error to the result of the backup.
func (h *Hooks) runAfter(ctx context.Context, result error) error {
	if err := h.After(context.WithoutCancel(ctx)); err != nil {
		return errors.Join(result, fmt.Errorf("the command after the backup failed: %w", err))
	}
	return result
}

// RunHook runs a folder's "before" or "after" line in a shell as username ("" for the current user), with a timeout of one
// hour. Errors omit the line because it may contain a password.
//
// Unlike other commands, a hook that succeeds may leave processes running, such as a database server that it has started.
// They inherit its standard error, which is therefore a temporary file in stateDir. With a pipe, they would die of SIGPIPE.
func RunHook(ctx context.Context, stateDir, username, line string) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()

	// A full disk must not keep a server from being started again, so the hook runs even without the file.
	logPath := os.DevNull
	log, err := os.CreateTemp(stateDir, "hook-*.log")
	if err == nil {
		defer os.Remove(log.Name())
		defer log.Close()
		if logPath, err = filepath.Abs(log.Name()); err != nil {
			return err
		}
	}

	cmd, err := prepareHook(ctx, username, line, logPath)
	if err != nil {
		return err
	}
	if log != nil {
		cmd.Stderr = log
	}
	if err := cmd.Run(); err != nil {
		stopGroup(cmd)
		return hookError(err, logPath)
	}
	return nil
}

// systemd-run reports the exit status of a unit only if it waits for all its processes, so reportStatus appends the
// status to the hook's standard error, where reportedStatus finds it.
const reportStatus = `/bin/sh -c "$1" || { echo "exit status $?" >&2; exit 1; }`

var reportedStatus = regexp.MustCompile(`(?s)(.*)(exit status \d+)\n$`)

// prepareHook is like [prepare] for a hook. Under systemd, it appends the hook's standard error to the file at logPath.
func prepareHook(ctx context.Context, username, line, logPath string) (*exec.Cmd, error) {
	switch {
	case runtime.GOOS == "windows":
		return prepare(ctx, username, []string{"cmd.exe", "/c", line})
	case !underSystemd():
		return prepare(ctx, username, []string{"/bin/sh", "-c", line})
	}

	// A forking unit has started when its command succeeds, and then lasts as long as the remaining processes. If the
	// command fails, systemd stops them.
	return prepareUnit(ctx, username, []string{"/bin/sh", "-c", reportStatus, "sh", line},
		"--property=Type=forking", "--property=GuessMainPID=no", "--property=TimeoutStartSec=infinity",
		"--property=StandardOutput=null", "--property=StandardError=append:"+logPath)
}

// hookError adds the end of a failed hook's standard error, which is in the file at logPath, to err.
func hookError(err error, logPath string) error {
	log, openErr := os.Open(logPath)
	if openErr != nil {
		return errors.Join(err, openErr)
	}
	defer log.Close()

	stderr := tail{limit: stderrLimit}
	if _, readErr := io.Copy(&stderr, log); readErr != nil {
		return errors.Join(err, readErr)
	}
	if found := reportedStatus.FindSubmatch(stderr.data); found != nil && underSystemd() {
		stderr.data = found[1]
		err = errors.New(string(found[2]))
	}
	return fmt.Errorf("%w%s", err, stderr.text())
}
