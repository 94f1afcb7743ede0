package service

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"regexp"
	"runtime"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/servicectl"
)

// RunsAtLogin reports whether this system runs the service only while the user is logged in. Other systems use systemd.
const RunsAtLogin = runtime.GOOS == "windows" || runtime.GOOS == "darwin"

// ErrNoSystemd means that nothing on this machine can start the service.
var ErrNoSystemd = errors.New("systemd is not running here")

// ErrOnlyAtLogin means that the service runs, but systemd stops it when the user logs out.
var ErrOnlyAtLogin = errors.New("the service runs, but only while you are logged in")

// errNoUnit means that coffer was installed as a bare program, for example with "go install".
var errNoUnit = errors.New("the service cannot start, because its systemd unit, coffer.service, is not installed")

// startTimeout is how long [Start] waits for the first answer of the service.
const startTimeout = 2 * time.Minute

// Start starts the service and registers it to run at every boot or login. c is the configuration loaded from file.
// On [RunsAtLogin] systems it restarts a running service, because the executable, its permissions or its configuration
// may have changed.
func Start(ctx context.Context, file string, c *config.Settings) error {
	if !RunsAtLogin {
		return startUnit(ctx)
	}
	client := NewClient(c.Control)
	if err := client.Stop(ctx); err != nil {
		return err
	}

	args := []string{"service", "--supervise"}
	if file != config.DefaultFile() {
		args = append(args, "--config", file)
	}
	if err := enableAutostart(ctx, args); err != nil {
		return err
	}

	// Wait until the new service answers.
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

// startUnit enables and starts the systemd unit. For a non-root user it also enables lingering, so that the unit runs
// without a login.
func startUnit(ctx context.Context) error {
	me, err := user.Current()
	if !hasSystemd() || os.Geteuid() == 0 || err != nil {
		return enableUnit(ctx)
	}

	// Lingering makes systemd run the units of a user who is not logged in.
	lingers := disk.Exists("/var/lib/systemd/linger/"+me.Username) ||
		servicectl.Run(ctx, "loginctl", "--no-ask-password", "enable-linger", me.Username) == nil

	// systemctl needs the socket of the user's systemd. Without a login, it appears a moment after lingering begins.
	socket := fmt.Sprintf("/run/user/%s/systemd/private", me.Uid)
	deadline := time.Now().Add(30 * time.Second)
	for lingers && !disk.Exists(socket) && time.Now().Before(deadline) && ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
	}

	turnOn := advice.Do("Lingering is off, and polkit is missing or does not let you turn it on. Type",
		action.Shell("sudo loginctl enable-linger "+human.ShellWord(me.Username)))
	switch err := enableUnit(ctx); {
	case errors.Is(err, errNoUnit):
		return err
	case err != nil && !lingers:
		return errhint.Advise(fmt.Errorf("the service did not start: %w", err), turnOn.Do("Then", action.StartService))
	case err != nil:
		return fmt.Errorf("the service did not start: %w", err)
	case !lingers:
		return errhint.Advise(ErrOnlyAtLogin, turnOn)
	}
	return nil
}

// enableUnit starts the unit, and lets systemd start it from now on.
func enableUnit(ctx context.Context) error {
	err := systemctl(ctx, "enable", "--now")
	if !isMissingUnit(err) {
		return err
	}
	return errhint.Advise(errNoUnit,
		advice.Do("Install coffer's package, or type in its source folder", action.Shell("make && sudo make install")).
			Do("Then", action.StartService))
}

// Stop stops the service, however it was started. It must not be called from within the service, which would end first.
func Stop(ctx context.Context, c *config.Settings) error {
	err := NewClient(c.Control).Stop(ctx) // the user may have started it by hand
	switch {
	case RunsAtLogin:
		unloadAutostart(ctx)
	case hasSystemd():
		// A unit that is starting, or waiting to restart, does not answer.
		err = errors.Join(err, ignoreMissingUnit(systemctl(ctx, "stop")))
	}
	return err
}

// Disable keeps systemd or the next login from starting the service. A running service continues.
func Disable(ctx context.Context) error {
	switch {
	case RunsAtLogin:
		return disableAutostart()
	case hasSystemd():
		return ignoreMissingUnit(systemctl(ctx, "disable"))
	}
	return nil
}

// ignoreMissingUnit returns an error of systemctl, unless that only says that there is no unit. The user may
// run a bare binary.
func ignoreMissingUnit(err error) error {
	if isMissingUnit(err) {
		return nil
	}
	return err
}

// isMissingUnit reports whether an error of systemctl says that there is no unit.
func isMissingUnit(err error) bool { return err != nil && noUnit.MatchString(err.Error()) }

var noUnit = regexp.MustCompile(`coffer\.service (does not exist|not loaded)`)

// Command returns the command that a user types to "start" or "restart" the service. With systemd, verb may
// be any command of systemctl.
func Command(verb string) action.Action {
	switch {
	case RunsAtLogin:
		return action.StartService
	case !hasSystemd():
		return action.RunService
	case os.Geteuid() == 0:
		return action.Shell("systemctl " + verb + " coffer")
	default:
		return action.Shell("systemctl --user " + verb + " coffer")
	}
}

func hasSystemd() bool {
	if _, simulated := env.As[Env](); simulated {
		return false
	}

	// The demo and the tests set this variable, so that they do not enable the real service of the user.
	if os.Getenv("COFFER_NO_SYSTEMD") != "" {
		return false
	}

	_, err := os.Stat("/run/systemd/system")
	return err == nil
}

// systemctl applies a command of systemctl to the unit of this user.
func systemctl(ctx context.Context, command string, args ...string) error {
	if !hasSystemd() {
		return ErrNoSystemd
	}
	args = append([]string{command, "coffer.service"}, args...)
	if os.Geteuid() != 0 {
		args = append([]string{"--user"}, args...)
	}
	return servicectl.Run(ctx, "systemctl", args...)
}
