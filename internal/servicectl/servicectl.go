// Package servicectl runs the tools of the system's service manager.
package servicectl

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// Run runs a tool such as systemctl or launchctl, and adds its output to the error.
func Run(ctx context.Context, tool string, args ...string) error {
	cmd := exec.CommandContext(ctx, tool, args...)
	// After su or sudo, this variable is missing, and systemctl would not find the services of the user.
	cmd.Env = append([]string{fmt.Sprint("XDG_RUNTIME_DIR=/run/user/", os.Geteuid())}, os.Environ()...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s %s: %w: %s", tool, strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}
