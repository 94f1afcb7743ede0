package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/internal/ask"
	"coffer/internal/durable"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/sheet"
	"coffer/seal"
)

func (a *app) keyCommand() *cobra.Command {
	var output, file string
	var show bool
	printCommand := &cobra.Command{
		Use: "print", Short: "Print the recovery sheet",
		Long: `Print lets you print the recovery sheet, or write it by hand. The sheet has one page for
your key, and one for your card. If a page is out of date, print offers this page.
Anyone who has the page with the key can read all your backups.

The flags give only the key. For the card without questions, use "coffer password --card".`,
		Example: "  coffer key print\n  coffer key print --output /media/anna/Stick/key.pdf",
		RunE: a.on(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return a.keyPrint(ctx, m, output, show)
		}),
	}
	printCommand.Flags().StringVarP(&output, "output", "o", "", "write the page with the key to this PDF `FILE`")
	printCommand.Flags().BoolVar(&show, "show", false, "print the four lines here")
	try := &cobra.Command{
		Use: "try", Short: "Check that your paper key is right",
		RunE: a.on(func(ctx context.Context, m *machine.Machine, _ []string) error { return a.keyTry(ctx, m, file) }),
	}
	try.Flags().StringVar(&file, "paper-key", "", "read the paper key from this `FILE`; - is standard input")
	list := a.on(func(_ context.Context, m *machine.Machine, _ []string) error { return a.keyList(m) })
	cmd := group("key", "Print, try or replace the paper key; list everything that opens the backups",
		&cobra.Command{Use: "list", Short: "List everything that opens the backups", RunE: list},
		printCommand, try, a.keyReplaceCommand())
	cmd.RunE = list
	return cmd
}

// keyPrinted is the output of "key print" with --json. With --show it contains the key.
type keyPrinted struct {
	File  string   `json:"file,omitempty"`
	Lines []string `json:"lines,omitempty"`
}

func (a *app) keyPrint(ctx context.Context, m *machine.Machine, output string, show bool) error {
	switch {
	case show:
		return a.showKey(m)
	case output != "":
		return a.writeKeyPage(m, output)
	case !a.interactive():
		return hint(usagef("missing --output FILE or --show"), "For the card: coffer password --card")
	}
	return a.printSheet(ctx, m)
}

// showKey prints the four lines of the key.
func (a *app) showKey(m *machine.Machine) error {
	// Standard output may be a file, as in "> FILE". Refuse a file that would be backed up.
	file, err := os.Readlink("/proc/self/fd/1")
	if err == nil && filepath.IsAbs(file) && !strings.HasPrefix(file, "/dev/") {
		if _, err := paperKeyPath(m.Settings, file); is[usageError](err) {
			return err
		}
	}

	key := m.Ring.Key()
	if a.json {
		lines := keyring.Paper(key)
		err = a.printJSON(keyPrinted{Lines: lines[:]})
	} else {
		_, err = fmt.Fprint(a.out, keyring.PaperText(key))
	}
	if err != nil {
		return err
	}

	if err := sheet.RecordKeyAlone(m.Settings.StateDir, key); err != nil {
		return err
	}
	return addPaperWay(m)
}

// writeKeyPage writes the page with the key to a new PDF file.
func (a *app) writeKeyPage(m *machine.Machine, output string) error {
	page := keyScreens(m.Settings, m.Ring.Key())
	pdf, err := page.pdf()
	if err != nil {
		return err
	}
	file, err := paperKeyPath(m.Settings, output)
	if err != nil {
		return err
	}
	if _, err := os.Lstat(file); err == nil {
		return usagef(`"%s" exists already`, output)
	}

	if err := durable.WriteFile(file, pdf, 0o600); err != nil {
		return err
	}
	if err := sheet.RecordKey(m.Settings.StateDir, page.facts); err != nil {
		return err
	}
	if err := addPaperWay(m); err != nil {
		return err
	}

	a.done("%s opens everything. Print it, then delete the file.", output)
	if gaps := page.unprintableNote(); gaps != "" {
		a.printText("  %s", gaps)
	}
	return a.answer(keyPrinted{File: output})
}

// keyTry checks that the owner has the present key on paper, and records this.
func (a *app) keyTry(ctx context.Context, m *machine.Machine, file string) (err error) {
	own := m.Ring.State().Own
	switch {
	case file != "":
		err = a.tryKeyFile(own, file)
	case a.interactive():
		err = a.tryKeyLine(ctx, own)
	default:
		err = usagef("missing --paper-key FILE")
	}
	if err != nil {
		return err
	}

	if err := sheet.RecordKeyAlone(m.Settings.StateDir, own[0]); err != nil {
		return err
	}
	if err := addPaperWay(m); err != nil {
		return err
	}

	a.done("Correct.")
	if file == "" {
		a.warn(sheet.Findings(m))
	}
	return a.answer(passwordSet{OK: true})
}

// tryKeyFile returns an error unless file contains the newest of the owner's keys, own[0].
func (a *app) tryKeyFile(own []seal.Key, file string) error {
	written, err := a.readPaperKey(file)
	if err != nil {
		return err
	}
	return judgePaper(slices.IndexFunc(own, written.Equal))
}

// tryKeyLine asks for a random line of the paper key, until it belongs to the newest of the owner's keys, own[0].
func (a *app) tryKeyLine(ctx context.Context, own []seal.Key) error {
	n := 1 + rand.IntN(keyring.PaperLines)
	field := lineField(n, own[0])
	field.Check = func(typed string) error {
		part, err := keyring.ParsePaperLine(n, typed)
		if err != nil {
			return err
		}
		return judgePaper(slices.IndexFunc(own, func(key seal.Key) bool { return hasLine(key, n, part) }))
	}

	_, err := a.question(ctx, ask.Question{
		Title:  "Check your recovery sheet",
		Text:   "Fetch the page with your key, and type this line from it.",
		Fields: []ask.Field{field},
	})
	return err
}

// judgePaper returns an error unless a paper has the newest key. age is the index of the paper's key among the owner's
// keys, which begin with the newest. It is -1 for an unknown key.
func judgePaper(age int) error {
	switch {
	case age > 0:
		return hint(errors.New("this is an old paper key"),
			"Keep it, because it opens your older backups. Print the new one: coffer key print")
	case age < 0:
		return hint(errors.New("this is another paper key"),
			"Keep it if it still opens other backups. Print the right one: coffer key print")
	}
	return nil
}

// wayIn is one element in the output of "key list --json".
type wayIn struct {
	Kind  string    `json:"kind"` // "paper", "password" or "heirs"
	Since time.Time `json:"since"`
}

func (a *app) keyList(m *machine.Machine) error {
	names := map[string]string{
		keyring.MethodPaper:    "paper key",
		keyring.MethodPassword: "password",
		keyring.MethodHeirs:    "sheets for your family",
	}
	all := []wayIn{}
	t := a.table()
	for _, way := range m.Ring.Profile().Ways() {
		all = append(all, wayIn{way.Kind, way.Since})
		fmt.Fprintf(t, "%s\tsince %s\n", names[way.Kind], way.Since.Local().Format("2 January 2006"))
	}

	printFindings(t, append(checkup.Keys(m), sheet.Findings(m)...))
	return errors.Join(a.answer(all), t.Flush())
}
