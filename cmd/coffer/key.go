package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/internal/durable"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/checkup"
)

func (a *app) keyCommand() *cobra.Command {
	var output, file string
	var show bool
	printCommand := &cobra.Command{
		Use: "print", Short: "Print the paper key",
		Long:    "Print opens the paper key for printing. Anyone who has the paper can read all your backups.",
		Example: "  coffer key print\n  coffer key print --output /media/anna/Stick/key.pdf",
		RunE: a.on(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return a.keyPrint(ctx, m, output, show)
		}),
	}
	printCommand.Flags().StringVarP(&output, "output", "o", "", "write the page to this PDF `FILE`")
	printCommand.Flags().BoolVar(&show, "show", false, "print the four lines here")
	try := &cobra.Command{
		Use: "try", Short: "Check that your paper key is right",
		RunE: a.on(func(ctx context.Context, m *machine.Machine, _ []string) error { return a.keyTry(ctx, m, file) }),
	}
	try.Flags().StringVar(&file, "paper-key", "", "read the paper key from this `FILE`; - is standard input")
	list := a.on(func(_ context.Context, m *machine.Machine, _ []string) error { return a.keyList(m) })
	cmd := group("key", "Print, try or replace the paper key; list everything that opens the backups",
		&cobra.Command{Use: "list", Short: "List everything that opens the backups", RunE: list}, printCommand, try, a.keyReplaceCommand())
	cmd.RunE = list
	return cmd
}

// keyPrinted is the output of "key print" with --json. With --show it contains the key.
type keyPrinted struct {
	File  string   `json:"file,omitempty"`
	Lines []string `json:"lines,omitempty"`
}

func (a *app) keyPrint(ctx context.Context, m *machine.Machine, output string, show bool) error {
	key := m.Ring.Key()
	switch {
	case show:
		if file, err := os.Readlink("/proc/self/fd/1"); err == nil && filepath.IsAbs(file) && !strings.HasPrefix(file, "/dev/") { // as in "> FILE"
			if _, err := placeForKey(m.Settings, file); errors.As(err, new(usageError)) {
				return err
			}
		}
		lines := keyring.Paper(key)
		if a.json {
			return a.printJSON(keyPrinted{Lines: lines[:]})
		}
		_, err := fmt.Fprint(a.out, keyring.PaperText(key))
		return err
	case output != "":
		pdf, err := sheetOf(m.Settings).PDF(key)
		if err != nil {
			return err
		}
		file, err := placeForKey(m.Settings, output)
		if err != nil {
			return err
		}
		if _, err := os.Lstat(file); err == nil {
			return usagef(`"%s" exists already`, output)
		}
		if err := durable.WriteFile(file, pdf, 0o600); err != nil {
			return err
		}
		a.done("%s opens everything. Print it, then delete the file.", output)
		return a.answer(keyPrinted{File: output})
	case !a.interactive():
		return usagef("missing --output FILE or --show")
	}
	return a.givePaperKey(ctx, m.Settings, key)
}

func (a *app) keyTry(ctx context.Context, m *machine.Machine, file string) error {
	own := m.Ring.State().Own
	if file == "" && a.interactive() {
		return a.tryPaperKey(ctx, own[0])
	} else if file == "" {
		return usagef("missing --paper-key FILE")
	}
	typed, err := a.readPaperKey(file)
	switch age := slices.IndexFunc(own, typed.Equal); {
	case err != nil:
		return err
	case age > 0:
		return hint(errors.New("this is an old paper key"), "Keep it, because it opens your older backups. Print the new one: coffer key print")
	case age < 0:
		return hint(errors.New("this is another paper key"), "Print the right one: coffer key print\nKeep this one if it still opens other backups.")
	}
	a.done("Correct.")
	return a.answer(passwordSet{OK: true})
}

// wayIn is one element in the output of "key list --json".
type wayIn struct {
	Kind  string    `json:"kind"` // "paper", "password" or "heirs"
	Since time.Time `json:"since"`
}

func (a *app) keyList(m *machine.Machine) error {
	names := map[string]string{keyring.MethodPaper: "paper key", keyring.MethodPassword: "password", keyring.MethodHeirs: "sheets for your family"}
	all, t := []wayIn{}, a.table()
	for _, way := range m.Ring.Profile().Ways() {
		all = append(all, wayIn{way.Kind, way.Since})
		fmt.Fprintf(t, "%s\tsince %s\n", names[way.Kind], way.Since.Local().Format("2 January 2006"))
	}
	printFindings(t, checkup.Keys(m))
	return errors.Join(a.answer(all), t.Flush())
}
