// Package cli is the command-line interface for setting up a machine, backing up, finding and restoring files, and
// monitoring the service. It parses flags and prints results, leaving the operations to the packages under app.
//
// Results go to standard output, and prompts and errors to standard error. With --json, results and errors are
// printed as JSON; json.go lists the commands that do not support it. Exit statuses are defined in exit.go.
//
// # Adding a command or a flag
//
// root.go lists the commands, most of which are in a file named after the command or its group. The operation that a
// command calls is in the package of its feature; see [coffer/app]. For a new flag, add a field to the operation's options
// there, and bind it to the flag here. A command that only prints a list, such as "s3 key list", has no operation, so its
// flags stay in this package. They must apply to its JSON output as well as to its text.
//
// Then regenerate the reference and the frozen surface, in this order because the second is derived from the first, and add
// a line to CHANGELOG.md:
//
//	go test ./app/cli -run 'TestCommandReference|TestSchemas' -update
//	go test -tags lint,pebblegozstd ./test/lint -run TestSurface -update
//
// Test the command with test/clitest, beside its operation if it has one.
package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/inconshreveable/mousetrap"
	"github.com/spf13/cobra"

	"coffer/app/op"
	"coffer/app/web"
	"coffer/daemon/service"
	"coffer/internal/collector"
	"coffer/upstream"
)

// Main runs the command line of the process, and exits. When invoked as cofferd, it runs the service.
func Main() {
	disableCoreDumps()
	collector.Tune()
	if filepath.Base(os.Args[0]) == "cofferd" {
		// cofferd is a link to this executable.
		os.Exit(service.Main(os.Args[1:], web.ForService))
	}

	// Otherwise cobra refuses to run when started by a double-click on Windows.
	cobra.MousetrapHelpText = ""

	args := os.Args[1:]
	if startedByClick(args) {
		closeConsole()
		os.Exit(run([]string{"web"}, newCLI(os.Stdin, io.Discard, io.Discard)))
	}
	os.Exit(run(args, newCLI(os.Stdin, os.Stdout, os.Stderr)))
}

// Options are the surroundings of a command that [Run] executes.
type Options struct {
	Stdin          *os.File
	Stdout, Stderr io.Writer

	// Prepare, if not nil, may change the session before the command starts, for example to replace its front end.
	Prepare func(*op.Session)
}

// Run executes one command in this process, reports its error on o.Stderr, and returns the exit status. args lacks the
// program's name. Cancelling ctx interrupts the command as a signal would.
func Run(ctx context.Context, args []string, o Options) int {
	c := newCLI(o.Stdin, o.Stdout, o.Stderr)
	if o.Prepare != nil {
		o.Prepare(c.session)
	}
	return c.execute(ctx, args)
}

// Dispatch executes one command in a session that has its own front end. Unlike [Run], it returns the error
// instead of reporting it. out receives the text that does not pass through the front end, such as tables.
func Dispatch(ctx context.Context, s *op.Session, args []string, out io.Writer) error {
	root := (&cli{session: s, out: out, err: out}).root()
	root.SetArgs(args)
	return root.ExecuteContext(ctx)
}

// startedByClick reports whether a user of Windows has double-clicked the program, or has chosen it in the Start menu.
func startedByClick(args []string) bool {
	opensWebUI := len(args) == 0 || slices.Equal(args, []string{"web"})
	return opensWebUI && mousetrap.StartedByExplorer()
}

// run executes one command and returns the exit status.
func run(args []string, c *cli) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	// A second signal ends the program at once.
	context.AfterFunc(ctx, stop)

	// A command must also clean up when its terminal is closed, which sends several signals. nohup ignores them.
	if !signal.Ignored(syscall.SIGHUP) {
		var release context.CancelFunc
		ctx, release = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer release()
	}
	return c.execute(ctx, args)
}

// execute runs the command in args, reports its error, and returns the exit status. Unlike [run], it handles no
// signals.
func (c *cli) execute(ctx context.Context, args []string) int {
	root := c.root()
	root.SetArgs(args)
	if asksForCompletions(args) {
		c.addCompletions(root)
	}

	// cobra stops parsing at the first invalid flag, which may come before --json.
	usageError := root.FlagErrorFunc()
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		c.json = asksForJSON(args)
		return usageError(cmd, err)
	})

	// WatchSettings can be called only after cobra has parsed --config.
	reportChangedSettings := func() {}
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if c.json && !hasJSON(cmd) {
			return refuseJSON(cmd.CommandPath())
		}
		c.jsonPending = c.json

		// A test that has replaced the front end answers without a terminal.
		c.session.Interactive = !c.json && (c.session.Interactive || (isTerminal(c.in) && isTerminal(c.err)))

		// cobra checks this only later, and would not report it as wrong usage.
		if err := cmd.ValidateFlagGroups(); err != nil {
			return cmd.FlagErrorFunc()(cmd, err)
		}
		if err := c.useHomeOfRoot(); err != nil {
			return err
		}
		reportChangedSettings = c.session.WatchSettings()
		return nil
	}
	err := c.emitOutcome(root.ExecuteContext(upstream.LongTask(ctx)))
	reportChangedSettings()
	if outErr := c.outErr.Load(); outErr != nil && err == nil {
		err = *outErr
	}

	// After a signal, each error counts as an interruption.
	if ctx.Err() != nil && err != nil {
		err = context.Canceled
	}
	return c.finish(err)
}
