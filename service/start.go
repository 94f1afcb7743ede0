package service

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"coffer/daemon"
	"coffer/internal/config"
)

// AtLogin reports whether this system runs the service only while the user is logged in. Other systems use systemd.
const AtLogin = runtime.GOOS == "windows" || runtime.GOOS == "darwin"

// ErrNoSystemd means that nothing on this computer can start the service.
var ErrNoSystemd = errors.New("systemd does not run here")

// startTimeout is how long [Start] waits for the first answer of the service.
const startTimeout = 2 * time.Minute

// Start starts the service, now and from now on. file contains the settings c. With [AtLogin], Start replaces a service
// that runs, because the program, its permissions or its settings may be new.
func Start(ctx context.Context, file string, c *config.User) error {
	if !AtLogin {
		var linger error
		if hasSystemd() && os.Geteuid() != 0 { // Debian lets users turn on lingering. Without it, backups wait for a login.
			linger = command(ctx, "loginctl", "enable-linger")
		}
		return errors.Join(systemctl(ctx, "enable"), linger)
	}
	client := daemon.NewClient(c.Control)
	if err := client.Stop(ctx); err != nil {
		return err
	}
	args := []string{"service", "--supervise"}
	if file != config.UsualFile() {
		args = append(args, "--config", file)
	}
	if err := addLogin(ctx, args); err != nil {
		return err
	}
	for end := time.Now().Add(startTimeout); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		_, err := client.Status(ctx)
		if err == nil {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("%w; its log is %s", err, logFile(c))
		}
	}
	return ctx.Err()
}

// Stop stops the service for good. Without [AtLogin], it stops only a service of systemd.
func Stop(ctx context.Context, c *config.User) error {
	err := daemon.NewClient(c.Control).Stop(ctx) // the user may have started it by hand
	if AtLogin {
		return errors.Join(err, removeLogin(ctx))
	}
	if !hasSystemd() {
		return err
	}
	return errors.Join(err, systemctl(ctx, "disable"))
}

// Command returns the command that a user types to "start" or "restart" the service.
func Command(verb string) string {
	switch {
	case AtLogin:
		return "coffer service start"
	case runtime.GOOS != "linux":
		return "coffer service"
	case !hasSystemd():
		return "cofferd"
	case os.Geteuid() == 0:
		return "systemctl " + verb + " coffer"
	default:
		return "systemctl --user " + verb + " coffer"
	}
}

func hasSystemd() bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil
}

// systemctl enables and starts the unit of this user, or disables and stops it.
func systemctl(ctx context.Context, verb string) error {
	switch {
	case !hasSystemd():
		return ErrNoSystemd
	case os.Geteuid() == 0:
		return command(ctx, "systemctl", verb, "--now", "coffer.service")
	}
	return command(ctx, "systemctl", "--user", verb, "--now", "coffer.service")
}

func command(ctx context.Context, name string, args ...string) error {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}
