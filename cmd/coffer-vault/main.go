// Coffer-vault runs a server of a vault. Its commands are up, status and down. Everything else happens on the owner's
// computer, with "coffer friends".
//
// Results go to standard output, everything else to standard error. Exit status: 0 done; 1 failed, or a server needs
// attention; 2 wrong usage; 78 the HSM refused the PIN.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"coffer"
	"coffer/hsm"
)

func main() {
	// Prevent core dumps and debuggers, because the PIN of the HSM and the TLS key will be in memory.
	_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0)
	a := &app{in: bufio.NewReader(os.Stdin), out: os.Stdout, err: os.Stderr}
	if err := a.root().Execute(); err != nil {
		os.Exit(a.explain(err))
	}
}

// app is one run of the program.
type app struct {
	in       *bufio.Reader
	out, err io.Writer
}

func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use: "coffer-vault", Short: "Run a server of a vault, which keeps backup keys behind passwords",
		Version: coffer.Version(), SilenceErrors: true, SilenceUsage: true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	root.SetFlagErrorFunc(wrongUsage)
	root.AddCommand(a.up(), a.status(), a.down())
	checkArguments(root)
	return root
}

func wrongUsage(c *cobra.Command, err error) error {
	return &usageError{hinted(err, "see: "+c.CommandPath()+" --help")}
}

// checkArguments makes a wrong number of arguments a [usageError].
func checkArguments(c *cobra.Command) {
	if check := c.Args; check != nil {
		c.Args = func(c *cobra.Command, args []string) error {
			if err := check(c, args); err != nil {
				return wrongUsage(c, err)
			}
			return nil
		}
	}
	for _, sub := range c.Commands() {
		checkArguments(sub)
	}
}

// hintedError is an error with advice.
type hintedError struct {
	error
	hint string
}

func (e *hintedError) Unwrap() error { return e.error }

func hinted(err error, hint string) error {
	if err == nil {
		return nil
	}
	return &hintedError{err, hint}
}

type usageError struct{ error }

func (e *usageError) Unwrap() error { return e.error }

// errAttention means that a server has a problem. The printed report has already explained it.
var errAttention = errors.New("a server needs attention")

func (a *app) explain(err error) int {
	if errors.Is(err, errAttention) {
		return 1
	}
	fmt.Fprintln(a.err, "!", err)
	var h *hintedError
	if errors.As(err, &h) {
		fmt.Fprintln(a.err, " ", h.hint)
	}
	var u *usageError
	if errors.As(err, &u) {
		return 2
	}
	if errors.Is(err, hsm.ErrPIN) {
		return 78 // systemd must not try again, because an HSM locks itself after a few wrong PINs
	}
	return 1
}

func (a *app) printf(format string, args ...any) { fmt.Fprintf(a.out, format, args...) }
