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

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/durable"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/heirs"
)

func (a *app) heirsCommand() *cobra.Command {
	var output string
	var all bool
	printCommand := &cobra.Command{
		Use: "print [NAME]", Short: "Print a lost sheet again", Args: arguments(0, 1),
		Example: "  coffer heirs print clara\n  coffer heirs print --all --output /media/anna/Stick",
		RunE: a.on(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.heirsPrint(ctx, m, firstArg(args), all, output)
		}),
	}
	printCommand.Flags().BoolVar(&all, "all", false, "print all three sheets")
	replace := &cobra.Command{
		Use: "replace", Short: "Make new sheets, and refuse the old ones",
		Long: `Each disk refuses the old sheets after its next backup. Destroy at least two of them, because
they still open an older copy of the disk. If you cannot, first type: coffer key replace`,
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, _ []string) error { return a.heirsMake(ctx, m, output) }),
	}
	cmd := group("heirs", "Print three sheets, so your family can open the backups",
		&cobra.Command{Use: "try [NUMBER]", Short: "Check that a person still has the sheet", Args: arguments(0, 2), RunE: a.on(a.heirsTry)},
		printCommand, replace,
		&cobra.Command{Use: "remove", Short: "Refuse all sheets", RunE: a.onToWrite(a.heirsRemove)})
	cmd.Long = `Three people each get a sheet of paper. Any two sheets and a disk open your backups in any
browser, without an installation. One sheet opens nothing.

Once the sheets exist, this command shows who has one, and which disks accept them.
Without a terminal, it takes the names from [heirs] in the settings.`
	cmd.RunE = a.onToWrite(func(ctx context.Context, m *machine.Machine, _ []string) error {
		if m.Ring.Profile().Heirs().Kit == nil {
			return a.heirsMake(ctx, m, output)
		}
		return a.heirsList(m)
	})
	for _, c := range []*cobra.Command{cmd, printCommand, replace} {
		c.Flags().StringVarP(&output, "output", "o", "", "write the sheets as PDF files into this `DIR`")
	}
	return cmd
}

// heirsShown is the output of "heirs" with --json.
type heirsShown struct {
	Since    time.Time         `json:"since"` // when the sheets were made or removed
	People   []heir            `json:"people"`
	Findings []machine.Finding `json:"findings"`
}

type heir struct {
	Name  string    `json:"name"`           // with the telephone number
	Asked time.Time `json:"asked,omitzero"` // the last "coffer heirs try"
}

func (a *app) heirsList(m *machine.Machine) error {
	s, t := heirsShown{Since: m.Ring.Profile().Heirs().Since, Findings: heirs.Findings(m)}, a.table()
	a.printText("Sheets of %s:", keyring.SheetDate(s.Since))
	for i, name := range m.Settings.Heirs.People {
		p, asked := heir{name, heirs.Asked(m)[i]}, "not asked yet"
		if s.People = append(s.People, p); !p.Asked.IsZero() {
			asked = "asked " + shownTime(p.Asked)
		}
		fmt.Fprintf(t, "  %s\t%s\n", human.Printable(name), asked)
	}
	printFindings(t, s.Findings)
	return errors.Join(a.answer(s), t.Flush())
}

// heirsMake makes new sheets. Nothing changes until the owner has them.
func (a *app) heirsMake(ctx context.Context, m *machine.Machine, output string) error {
	key := m.Ring.Key()
	disks, err := heirs.Disks(m)
	if err != nil {
		return err
	}
	named := m.Settings.Heirs
	if a.interactive() {
		if named, err = a.askHeirs(ctx, named, disks[0].Name); err != nil {
			return err
		}
	}
	way := m.Ring.Profile().With(keyring.Method{Kind: keyring.MethodHeirs, Since: now(), Kit: keyring.NewKit(key)}).Heirs()
	if err := a.giveSheets(ctx, m, named, way, []int{1, 2, 3}, output); err != nil {
		return err
	}
	letter, err := heirs.WriteLetter(m)
	if err != nil {
		a.note("! The letter to your family was not written: %v", err)
		letter = ""
	}
	if err := heirs.Set(ctx, m, named, way); err != nil {
		return err
	}

	ready := "The sheets are ready. Give each person one sheet, and destroy any earlier ones.\n" +
		`  Try it once: plug the disk into another computer, and double-click "Open the photos" there.`
	if letter != "" {
		ready += "\n  Your family needs more than photos. Answer the questions in " + config.FolderName(letter)
	}
	return a.heirsChanged(ctx, m, ready)
}

// heirsChanged concludes a change of the sheets with the text done. Each target that lacks the change is a gap.
func (a *app) heirsChanged(ctx context.Context, m *machine.Machine, done string) error {
	if err := a.applied(ctx, m.Settings); err != nil {
		return err
	}

	var gaps []backup.Gap
	var others []machine.Finding
	for _, f := range heirs.Findings(m) {
		if f.Check == heirs.Outdated {
			gaps = append(gaps, backup.Gap{Kind: f.Check, Text: human.Sentence(f.Text)})
		} else {
			others = append(others, f)
		}
	}
	incomplete := a.conclude(done, done, gaps)

	t := a.table()
	printFindings(t, others)
	return errors.Join(incomplete, t.Flush())
}

// askHeirs asks for the text on the sheets. Enter keeps an answer of h.
func (a *app) askHeirs(ctx context.Context, h config.Heirs, disk string) (config.Heirs, error) {
	a.note(`Three people each get a sheet of paper. Any two sheets open everything on %q.
This works now, not only after your death, and coffer cannot tell you when it happens.
So choose three people you trust, in three homes, and keep the disk where they cannot simply take it.
`, disk)
	h.People = append(slices.Clone(h.People), "", "", "")[:keyring.Heirs]
	for _, q := range []struct {
		prompt string
		answer *string
		limit  int // characters that fit on the page
	}{
		{"What does your family call you?", &h.Owner, 20},
		{"First person, with telephone number:", &h.People[0], 60},
		{"Second person:", &h.People[1], 60},
		{"Third person:", &h.People[2], 60},
		{"Where is the disk? Describe it as you would to them:", &h.Place, 200},
	} {
		if *q.answer != "" {
			q.prompt += " [" + human.Printable(*q.answer) + "]"
		}
		err := a.askUntil(ctx, q.prompt+" ", func(typed string) error {
			if typed == "" {
				typed = *q.answer
			}
			if n := len([]rune(typed)); n == 0 || n > q.limit {
				return fmt.Errorf("the sheets need an answer of at most %d characters", q.limit)
			}
			*q.answer = typed
			return nil
		})
		if err != nil {
			return h, err
		}
	}
	return h, nil
}

// giveSheets opens the sheets of people for printing, or writes them into the folder output. Each sheet is a file of
// its own, so that no printer puts two of them on one piece of paper.
func (a *app) giveSheets(ctx context.Context, m *machine.Machine, named config.Heirs, way keyring.Method, people []int, output string) (err error) {
	key := m.Ring.Key()
	switch {
	case len(named.People) == 0:
		return hint(usagef("the settings lack the names for the sheets"), "Fill in owner, people and place under [heirs]: coffer config edit")
	case output == "" && !a.interactive():
		return usagef("missing --output DIR")
	}
	page := keyring.HeirPage{Owner: named.Owner, People: named.People, Place: named.Place, Made: way.Since}
	for _, t := range m.Targets() {
		if t.Disk != "" && t.Path != "." && t.Path != "" && !slices.Contains(page.Folders, t.Path) {
			page.Folders = append(page.Folders, t.Path)
		}
	}
	files := make(map[string][]byte)
	for _, p := range people {
		if files[fmt.Sprintf("Sheet %d.pdf", p)], err = page.PDF(way.Kit.Sheet(key, p)); err != nil {
			return err
		}
	}
	if words := page.Handwritten(); len(words) > 0 {
		a.note("! The sheets have empty lines for these words. Write them by hand: %s", strings.Join(words, " "))
	}
	if output != "" {
		return a.writeSheets(m, output, files)
	}
	if _, err := a.ask(ctx, "Press Enter to open "+human.Count(len(files), "sheet")+" for printing: "); err != nil {
		return err
	}
	_, err = placeForKey(m.Settings, filepath.Join(os.Getenv("XDG_RUNTIME_DIR"), "coffer"))
	for name, pdf := range files {
		if err == nil {
			var remove func()
			remove, err = openFile(ctx, name, pdf)
			defer remove()
		}
	}
	if err != nil {
		const prompt = "They cannot be shown here. Type a folder for the PDF files, for example on a USB stick: "
		return a.askUntil(ctx, prompt, func(dir string) error { return a.writeSheets(m, absolute(dir), files) })
	}
	return a.askUntil(ctx, "Type number 1 from "+named.Names()[people[0]-1]+"'s sheet: ", func(typed string) error {
		var s keyring.HeirSheet
		if err := s.Set(1, typed); err != nil || s[0] == way.Kit.Sheet(key, people[0])[0] {
			return err
		}
		return errors.New("this is the number of another sheet")
	})
}

// writeSheets writes files into dir, which must be neither in the backups nor next to them.
func (a *app) writeSheets(m *machine.Machine, dir string, files map[string][]byte) error {
	probe, err := placeForKey(m.Settings, filepath.Join(dir, "Sheet.pdf"))
	if err != nil {
		return err
	}
	dir = filepath.Dir(probe)
	for _, t := range m.Targets() {
		if !t.Answers() {
			continue
		}

		top, err := filepath.EvalSymlinks(t.Dir())
		if d, away := disk.Find(t.Disk); away == nil {
			top = d.Path
		}
		if _, inside := config.Within(top, dir); inside && err == nil && t.Dir() != "" {
			return hint(usagef("the sheets must not be on %q, because they open it", t.Name), "Choose another folder, for example on a USB stick.")
		}
	}
	for name, pdf := range files {
		if err := durable.WriteFile(filepath.Join(dir, name), pdf, 0o600); err != nil {
			return err
		}
	}
	a.done("%s in %s. Print on separate pieces of paper, then delete the files.", isOrAre(len(files), "sheet"), dir)
	return nil
}

var errNoSheets = hint(errors.New("there are no sheets for this key"), "Make them: coffer heirs")

func (a *app) heirsPrint(ctx context.Context, m *machine.Machine, name string, all bool, output string) error {
	way, names := m.Ring.Profile().Heirs(), m.Settings.Heirs.Names()
	if way.Kit == nil {
		return errNoSheets
	}
	var people []int
	for i := range keyring.Heirs {
		if all || name == fmt.Sprint(i+1) || i < len(names) && strings.EqualFold(name, names[i]) {
			people = append(people, i+1)
		}
	}
	if people == nil {
		return hint(usagef("whose sheet?"), fmt.Sprintf("Name one of %s, or the number of a sheet, or use --all.", human.And(names)))
	}
	if err := a.giveSheets(ctx, m, m.Settings.Heirs, way, people, output); err != nil {
		return err
	}
	a.printText("  If a stranger may have the lost sheet: coffer heirs replace")
	return nil
}

func (a *app) heirsTry(ctx context.Context, m *machine.Machine, args []string) error {
	var err error
	key, kit := m.Ring.Key(), m.Ring.Profile().Heirs().Kit
	try := func(typed string) error {
		var s keyring.HeirSheet
		if err := s.Set(1, typed); err != nil {
			return err
		}
		if s[0] != kit.Sheet(key, s.Person())[0] {
			return hint(errors.New("this is not one of the current sheets"), "Ask for the number again. To print the right sheet: coffer heirs print NAME")
		}
		whose := fmt.Sprint("sheet ", s.Person())
		if names := m.Settings.Heirs.Names(); len(names) > 0 {
			whose = names[s.Person()-1] + "'s sheet"
		}
		a.done("This is %s, and it works. Also ask whether all nine numbers are still readable.", whose)
		return heirs.Remember(m, s.Person(), now())
	}
	switch {
	case kit == nil:
		err = errNoSheets
	case len(args) > 0:
		err = try(strings.Join(args, ""))
	case a.interactive():
		err = a.askUntil(ctx, "Ask for number 1 on the sheet. This number is not secret. Number 1: ", try)
	default:
		err = usagef("missing NUMBER")
	}
	return err
}

func (a *app) heirsRemove(ctx context.Context, m *machine.Machine, _ []string) error {
	if p := m.Ring.Profile(); p.Heirs().Kit != nil || !p.Has(keyring.MethodHeirs) || len(m.Settings.Heirs.People) > 0 {
		if err := heirs.Set(ctx, m, config.Heirs{}, keyring.Method{Kind: keyring.MethodHeirs, Since: now()}); err != nil {
			return err
		}
	}
	const removed = "The sheets are removed. Destroy at least two of them, because they still open an older copy of a disk.\n" +
		"  If you cannot: coffer key replace"
	return a.heirsChanged(ctx, m, removed)
}
