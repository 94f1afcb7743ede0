package cli

import (
	"context"
	"fmt"
	"os"
	"os/user"
	"regexp"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/app/install"
	"coffer/app/op"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
)

// command is the body of a command that operates on an opened machine.
type command func(ctx context.Context, m *machine.Machine, args []string) error

// withArgument adapts an operation that takes one string to a [command]. The operation receives the first command-line
// argument, or "" if there is none.
func (c *cli) withArgument(do func(context.Context, *op.Session, *machine.Machine, string) error) command {
	return func(ctx context.Context, m *machine.Machine, args []string) error {
		return do(ctx, c.session, m, firstArg(args))
	}
}

// withMachine returns a cobra handler that loads this machine's configuration and key and then runs the given command.
func (c *cli) withMachine(do command) func(*cobra.Command, []string) error {
	return runWithMachine(c.session.Open, do)
}

// withWritableMachine is like [cli.withMachine] for commands that change a target. See [op.Session.OpenToWrite].
func (c *cli) withWritableMachine(do command) func(*cobra.Command, []string) error {
	return runWithMachine(c.session.OpenToWrite, do)
}

func runWithMachine(open func() (*machine.Machine, error), do command) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		m, err := open()
		if err != nil {
			return err
		}
		return do(cmd.Context(), m, args)
	}
}

// fromFlags are the flags that select backups.
type fromFlags struct {
	catalog.Query
	at       string
	readOnly install.RecoverOptions // for a machine that is not set up
}

// add adds --at, --from and --target to cmd. Set cmd.Args first, because add wraps it.
func (f *fromFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.at, "at", "", "use the latest backup as of `TIME`: "+
		"yesterday, 18:40, \"2 days ago\", 2026-12-03, or an ID from \"coffer history\"")
	addFromFlags(cmd, &f.Query)

	// Without quotes, the shell splits "--at yesterday 18:40", and 18:40 would count as a path. Detect this.
	check := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		for _, arg := range args {
			if f.at == "" || strings.Contains(f.at, " ") {
				// The time was in quotes.
				break
			}
			whole := f.at + " " + arg
			if _, err := human.ParseUntil(whole, time.Now()); err == nil {
				return withHint(op.Usagef("%q is not part of the time", arg),
					fmt.Sprintf("Put the time in quotes: --at %q", whole))
			}
		}
		return check(cmd, args)
	}
}

// addFromFlags adds --from and --target to cmd.
func addFromFlags(cmd *cobra.Command, q *catalog.Query) {
	cmd.Flags().StringVar(&q.Host, "from", "", "use the backups of another `COMPUTER`")
	cmd.Flags().StringVar(&q.Target, "target", "", "use the backups at this `TARGET`")
}

var backupID = regexp.MustCompile(`^[0-9a-f]{8,32}$`)

// until returns the time given with --at, or the zero time if there is none. The flag may hold a snapshot ID instead,
// and the time is then zero too. Call it before [op.Session.OpenCatalog], because it copies either one to f.Query.
func (f *fromFlags) until() (time.Time, error) {
	if backupID.MatchString(f.at) {
		f.UntilID = f.at
		f.at = ""
	}
	if f.at == "" {
		return time.Time{}, nil
	}

	at, err := human.ParseUntil(f.at, time.Now())
	if err != nil {
		return at, op.UsageError{Err: err}
	}
	f.At = at
	return at, nil
}

// useHomeOfRoot sets $HOME to root's home directory when the system-wide configuration is used through sudo, so that
// "~" means the same to the CLI and the service. Otherwise, under "sudo -E", the caller's folders would be written to
// the settings as "~/...", which the service would resolve inside root's home.
func (c *cli) useHomeOfRoot() error {
	// Only Linux has such a service.
	if runtime.GOOS != "linux" || os.Getenv("SUDO_USER") == "" || c.session.ConfigFile != config.SystemFile {
		return nil
	}

	root, err := user.LookupId("0")
	if err != nil {
		return fmt.Errorf("finding the home folder of root: %w", err)
	}
	return os.Setenv("HOME", root.HomeDir)
}
