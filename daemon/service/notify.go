package service

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/notify"
	"coffer/internal/problem"
)

// notifyTimeout is shorter than TimeoutStartSec in coffer-notify.service.
const notifyTimeout = 100 * time.Second

// notifyFailure notifies the user of the service failure p through the channels in the given configuration file. It is called
// from a separate process, since a failed service cannot report its own failure.
func notifyFailure(ctx context.Context, file string, p problem.Problem) error {
	ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()
	all := notify.Send(ctx, config.LoadNotify(file), notify.Notice{Change: notify.Started, Problems: problem.List{p}})
	var errs []error
	if len(all) == 0 {
		errs = append(errs, fmt.Errorf("nobody was notified that the service has failed: "+
			"[notify] in %s lists no recipient, and there is no desktop", file))
	}
	for _, d := range all {
		if d.Error != "" {
			errs = append(errs, fmt.Errorf("%s: %s", d.Channel, d.Error))
		}
	}
	return errors.Join(errs...)
}

// serviceFailure returns a problem that tells the user that the backup service has failed.
func serviceFailure() problem.Problem {
	p := problem.Problem{ID: "stopped", Kind: problem.Stopped, Since: time.Now()}
	p.Text = "The backup service has failed, so nothing is being backed up."
	p.Hint = advice.Do("See why", action.Shell("systemctl --user status coffer"))
	if os.Geteuid() == 0 {
		p.Hint = advice.Do("See why", action.Shell("systemctl status coffer"))
	}
	if os.Getenv("MONITOR_EXIT_STATUS") == strconv.Itoa(exitRunning) { // systemd sets it since version 251
		p.Text = "A second backup service did not start. The first one is still running."
		p.Hint = advice.Say("Stop one of them.")
	}
	p.Anonymized = p.Text
	return p
}
