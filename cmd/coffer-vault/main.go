//go:build linux

// Coffer-vault runs a vault server, which helps protect backup keys by limiting password guesses. Friends manage
// their vault with "coffer friends" on their own computers, while a company uses "coffer-vault cluster" on an
// administrator's machine.
//
// Results go to standard output and everything else to standard error. The exit status is 0 on success, 1 on failure
// or if a server needs attention, 2 for a usage error, and 78 if the HSM rejected the PIN.
package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"coffer"
	"coffer/internal/flaghelp"
)

// The exit statuses after an error.
const (
	exitFailure  = 1
	exitUsage    = 2
	exitWrongPIN = 78
)

func main() {
	// Prevent core dumps and debuggers, because the PIN of the HSM and the TLS key will be in memory.
	_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0)
	if err := new(app).root().Execute(); err != nil {
		os.Exit(printError(err))
	}
}

// app is one run of the program.
type app struct {
	dir string // of the server's data
}

func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use: "coffer-vault", Short: "Run a vault server, which protects backup keys with passwords",
		Version: coffer.Version(), SilenceErrors: true, SilenceUsage: true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	root.SetFlagErrorFunc(usageError)
	cobra.AddTemplateFunc("flags", flaghelp.Usages)
	root.SetUsageTemplate(strings.Replace(root.UsageTemplate(), ".LocalFlags.FlagUsages", "flags .LocalFlags", 1))

	dir := cmp.Or(os.Getenv("COFFER_VAULT_DIR"), defaultDir)
	for _, c := range []*cobra.Command{a.up(), a.status(), a.probe(), a.down(), a.export(), a.importCommand()} {
		c.Args = noArgs
		c.Flags().StringVar(&a.dir, "dir", dir, "`FOLDER` that holds the server's data; also set by $COFFER_VAULT_DIR")
		root.AddCommand(c)
	}
	root.AddCommand(clusterCommand())
	return root
}

func noArgs(c *cobra.Command, args []string) error { return usageError(c, cobra.NoArgs(c, args)) }

// hintedError is an error with advice, and the exit status for it.
type hintedError struct {
	error
	hint   string
	status int
}

func (e *hintedError) Unwrap() error { return e.error }

// withHint adds advice to an error. It returns nil for nil.
func withHint(err error, hint string) error {
	if err == nil {
		return nil
	}
	return &hintedError{err, hint, exitFailure}
}

// usageError marks a non-nil err as a usage error of the command c.
func usageError(c *cobra.Command, err error) error {
	if err == nil {
		return nil
	}
	return &hintedError{err, "see: " + c.CommandPath() + " --help", exitUsage}
}

// errUnhealthy means that a server has a problem. The printed report has already explained it.
var errUnhealthy = errors.New("a server needs attention")

// printError prints an error, and returns the exit status.
func printError(err error) int {
	if err != errUnhealthy {
		fmt.Fprintln(os.Stderr, "!", err)
	}
	if h, ok := errors.AsType[*hintedError](err); ok {
		fmt.Fprintln(os.Stderr, " ", h.hint)
		return h.status
	}
	return exitFailure
}
