package service

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/sleep"
)

const (
	restartAfter         = time.Minute
	failuresBeforeNotice = 3        // in a row
	maxLog               = 10 << 20 // bytes; at a start, a longer log replaces service.log.old
)

func logFile(c *config.Settings) string { return filepath.Join(c.StateDir, "service.log") }

// Supervise stands in for systemd on other platforms: it runs the service as a child process with a log file and
// restarts it after failures. It returns when the service stops cleanly or its configuration is unusable.
func Supervise(ctx context.Context, file string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	return supervise(ctx, file, restartAfter, program, "service", "--config", file)
}

// supervise runs program and restarts it, after a pause, whenever it fails; see [Supervise]. It notifies the user once
// if the program keeps failing. If the configuration file is invalid, it notifies the user and gives up.
func supervise(ctx context.Context, file string, pause time.Duration, program string, args ...string) error {
	report := func(why error) error {
		p := serviceFailure()
		p.Hint = advice.Say(human.Sentence(why.Error()))
		return notifyFailure(ctx, file, p)
	}

	for failures := 1; ; failures++ {
		c, err := config.Load(file)
		if errors.Is(err, fs.ErrNotExist) { // after "coffer off"
			return err
		}
		if err != nil {
			return errors.Join(err, report(err))
		}

		started := time.Now()
		cmd := exec.CommandContext(ctx, program, args...)
		err = runLogged(cmd, logFile(c))
		status := cmd.ProcessState.ExitCode()
		if err == nil || ctx.Err() != nil || status == exitRunning {
			return nil
		}
		err = fmt.Errorf("see the log for details: %s (%w)", logFile(c), err)
		if status == exitConfig {
			return errors.Join(err, report(err))
		}

		// A failure after a long run starts a new series.
		if time.Since(started) > time.Hour {
			failures = 1
		}
		if failures == failuresBeforeNotice {
			_ = report(err) // there is no other way to reach the user
		}
		if !sleep.For(ctx, pause) {
			return nil
		}
	}
}

// runLogged runs cmd, and appends its messages to the file at path.
func runLogged(cmd *exec.Cmd, path string) error {
	if info, err := os.Stat(path); err == nil && info.Size() > maxLog {
		_ = os.Rename(path, path+".old") // on Windows, it fails while another service runs
	}
	// Run even if the log cannot be opened.
	if log, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600); err == nil {
		defer log.Close()
		cmd.Stderr = log
	}
	// Windows has no such signal, and ends both processes at logout.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	inBackground(cmd)
	return cmd.Run()
}
