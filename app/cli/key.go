package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/app/keys"
	"coffer/app/op"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/sheet"
)

func (c *cli) keyCommand() *cobra.Command {
	var output, file string
	var show bool
	printCommand := &cobra.Command{
		Use: "print", Short: "Print the recovery sheet",
		Long: `Print the recovery sheet with your key, or the card for your password, or copy them by hand.
You are offered whichever is out of date. Keep the recovery sheet safe, because anyone who
has it can read all your backups.

The flags output only the key. To get the card without prompts, use "coffer password --card".`,
		Example: "  coffer key print\n  coffer key print --output /media/anna/Stick/key.pdf",
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return c.keyPrint(ctx, m, output, show)
		}),
	}
	printCommand.Flags().StringVarP(&output, "output", "o", "", "write the key page to this PDF `FILE`")
	printCommand.Flags().BoolVar(&show, "show", false, "show the four lines of the key in the terminal")
	try := &cobra.Command{
		Use: "try", Short: "Verify your paper key",
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return c.emitOK(keys.TryPaperKey(ctx, c.session, m, file))
		}),
	}
	try.Flags().StringVar(&file, "paper-key", "", "read the paper key from this `FILE` (- for standard input)")
	list := c.withMachine(func(_ context.Context, m *machine.Machine, _ []string) error { return c.keyList(m) })
	cmd := group("key", "Print, verify or replace the paper key, or list unlock methods",
		&cobra.Command{Use: "list", Short: "List the unlock methods for your backups", RunE: list},
		printCommand, try, c.keyReplaceCommand())
	cmd.RunE = list
	return cmd
}

// keyPrintResult is the output of "key print" with --json. With --show it contains the key.
type keyPrintResult struct {
	File  string   `json:"file,omitempty"`
	Lines []string `json:"lines,omitempty"`
}

func (c *cli) keyPrint(ctx context.Context, m *machine.Machine, output string, show bool) error {
	switch {
	case show:
		return c.showKey(m)
	case output != "":
		if err := keys.WriteKeyPage(c.session, m, output); err != nil {
			return err
		}
		return c.emitJSON(keyPrintResult{File: output})
	case !c.session.Interactive:
		return withHint(op.Usagef("missing --output FILE or --show"), "For the card: coffer password --card")
	}
	return keys.PrintSheet(ctx, c.session, m)
}

// showKey prints the backup key in its four-line paper format, and records that the user now has a paper key.
func (c *cli) showKey(m *machine.Machine) error {
	// Standard output may be a file, as in "> FILE". Refuse a file that would be backed up.
	file, err := os.Readlink("/proc/self/fd/1")
	if err == nil && filepath.IsAbs(file) && !strings.HasPrefix(file, "/dev/") {
		if _, err := keys.PaperKeyPath(m.Settings, file); errors.As(err, new(op.UsageError)) {
			return err
		}
	}

	key := m.Ring.Key()
	if c.json {
		lines := keyring.Paper(key)
		err = c.printJSON(keyPrintResult{Lines: lines[:]})
	} else {
		_, err = fmt.Fprint(c.out, keyring.PaperText(key))
	}
	if err != nil {
		return err
	}

	if err := sheet.RecordKeyWithoutTargets(m.Settings.StateDir, key); err != nil {
		return err
	}
	return keys.AddPaperMethod(m)
}

// unlockMethod is one element in the output of "key list --json".
type unlockMethod struct {
	Kind  string    `json:"kind"` // "paper", "password" or "heirs"
	Since time.Time `json:"since"`
}

func (c *cli) keyList(m *machine.Machine) error {
	names := map[string]string{
		keyring.MethodPaper:    "paper key",
		keyring.MethodPassword: "password",
		keyring.MethodHeirs:    "sheets for your family",
	}
	all := []unlockMethod{}
	t := c.table()
	for _, method := range m.Ring.Profile().UnlockMethods() {
		all = append(all, unlockMethod{method.Kind, method.Since})
		fmt.Fprintf(t, "%s\tsince %s\n", names[method.Kind], method.Since.Local().Format("2 January 2006"))
	}

	c.printProblems(t, append(checkup.Keys(m), sheet.Problems(m)...))
	return errors.Join(c.emitJSON(all), t.Flush())
}
