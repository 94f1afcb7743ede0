// Coffer is the command for users. It sets a machine up, backs up, finds and restores files, and shows what the service
// does.
//
// Results go to standard output, questions and errors to standard error. With --json both
// are JSON, and a command that only changes something prints no result. exit.go lists the exit statuses.
package main

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/inconshreveable/mousetrap"
	"github.com/spf13/cobra"

	"coffer/internal/collector"
	"coffer/service"
	"coffer/upstream/retry"
)

func main() {
	hideMemory()
	collector.Limit()
	if filepath.Base(os.Args[0]) == "cofferd" { // a link to this program
		os.Exit(service.Main(os.Args[1:]))
	}
	a := &app{in: os.Stdin, out: os.Stdout, err: os.Stderr}
	cobra.MousetrapHelpText = "" // otherwise, cobra refuses a double-click
	if len(os.Args) == 1 && mousetrap.StartedByExplorer() {
		os.Exit(a.doubleClick())
	}
	os.Exit(run(os.Args[1:], a))
}

// run executes one command and returns the exit status.
func run(args []string, a *app) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the program at once

	// A command must also clean up when its terminal is closed, which sends several signals. nohup ignores them.
	if !signal.Ignored(syscall.SIGHUP) {
		var release context.CancelFunc
		ctx, release = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer release()
	}
	return a.execute(ctx, args)
}

// execute is like run, but only ctx can interrupt the command.
func (a *app) execute(ctx context.Context, args []string) int {
	root := a.root()
	root.SetArgs(args)
	nameSettings := func() {}
	root.PersistentPreRun = func(*cobra.Command, []string) { nameSettings = a.watchSettings() }
	err := root.ExecuteContext(retry.Long(ctx))
	nameSettings()
	if ctx.Err() != nil && err != nil {
		err = context.Canceled
	}
	return a.finish(err)
}
