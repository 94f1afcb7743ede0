package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/sheet"
)

// heirsFlow manages the printed sheets that let the user's heirs unlock the backups. It creates them if there are none.
// Otherwise it offers to check, reprint or replace them.
func heirsFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	method := m.Ring.Profile().Heirs()
	if method.Kit == nil {
		return MakeHeirSheets(ctx, s, m, "")
	}
	s.TellProblems(m.CheckHeirs())

	var people []ask.Choice
	for i, name := range m.Settings.Heirs.Names() {
		people = append(people, ask.Choice{Value: fmt.Sprint(i + 1), Name: name})
	}
	choices := []ask.Choice{{Value: "try", Name: "Check that someone still has their sheet"}}
	if len(people) > 0 {
		choices = append(choices, ask.Choice{Value: "print", Name: "Print a lost sheet again"})
	}
	choices = append(choices, ask.Choice{
		Value:  "replace",
		Name:   "Make new sheets",
		Detail: "The old sheets stop working",
	})

	return ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error {
		chosen, err := s.Pick(ctx, "Sheets for your family",
			"Any two of the three sheets open your backups.", choices...)
		switch {
		case err != nil:
			return err
		case chosen == "try":
			return TryHeirSheet(ctx, s, m, "")
		case chosen == "replace":
			return MakeHeirSheets(ctx, s, m, "")
		}

		person, err := s.Pick(ctx, "Whose sheet is lost?", "", people...)
		if err != nil {
			return err
		}
		return PrintHeirSheets(ctx, s, m, person, false, "")
	}})
}

// MakeHeirSheets creates printed sheets for three heirs, any two of which unlock the backups. It asks for the heirs'
// names and has the owner print the sheets. Only then does it write a letter for the owner to fill in for the family,
// and update the backup disks to accept the new sheets.
func MakeHeirSheets(ctx context.Context, s *op.Session, m *machine.Machine, output string) error {
	key := m.Ring.Key()
	disks, err := m.HeirsDisks()
	if err != nil {
		return err
	}

	heirs := m.Settings.Heirs
	var method keyring.Method
	askNames := func(ctx context.Context) error {
		if !s.Interactive {
			return nil
		}
		return askHeirs(ctx, s, &heirs, disks)
	}

	// The steps run askNames and then give, and Back repeats them. The kit is made only once, so a sheet that was
	// printed before Back keeps valid numbers.
	kit := keyring.NewKit(key)
	issue := func(ctx context.Context) error {
		method = m.Ring.Profile().With(keyring.Method{Kind: keyring.MethodHeirs, Since: now(), Kit: kit}).Heirs()
		return issueHeirSheets(ctx, s, m, heirs, method, []int{1, 2, 3}, output)
	}
	if err := ask.Steps(ctx, ask.Step{Name: "People", Run: askNames}, ask.Step{Name: "Sheets", Run: issue}); err != nil {
		return err
	}

	ask.DisableBack(ctx)
	s.ShowStatus("Preparing your disks")
	letter, err := m.WriteLetter()
	if err != nil {
		s.Warn("The letter to your family was not written: %v", err)
		letter = ""
	}
	if err := m.SetHeirs(ctx, heirs, method); err != nil {
		return err
	}

	next := advice.Say("Give each person one sheet, and destroy any earlier ones.").
		Say("Try it once: plug the disk into another computer, and follow the steps on a sheet.")
	if letter != "" {
		next = next.Say("Your family needs more than photos. Answer the questions in " + config.FolderName(letter))
	}
	return finishHeirsChange(ctx, s, m, "The sheets are ready.", next)
}

// finishHeirsChange finishes a change to the recovery sheets held by the user's heirs. It reloads the service and shows the
// given success message and next steps. It returns an error if a backup target has not received the change.
func finishHeirsChange(ctx context.Context, s *op.Session, m *machine.Machine, done string, next advice.Hint) error {
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}

	var gaps []report.Gap
	var others problem.List
	for _, p := range m.CheckHeirs() {
		if p.Kind == machine.OutdatedSheets {
			gaps = append(gaps, report.Gap{Kind: report.Failed, Text: p.Text})
		} else {
			others = append(others, p)
		}
	}
	incomplete := s.ReportOutcome(done, done, gaps, next...)

	s.TellProblems(others)
	return incomplete
}

// askHeirs asks for the details printed on the heirs' sheets (the owner, the three heirs and the disk's location) and
// stores them in h. A field left empty keeps its value in h.
func askHeirs(ctx context.Context, s *op.Session, h *config.Heirs, disks []*machine.Target) error {
	var names []string
	for _, t := range disks {
		names = append(names, strconv.Quote(t.Name))
	}
	q := ask.Question{
		Title: "Name three people",
		Text: "Three people each get a sheet of paper. Any two sheets open all your backups on " + human.And(names) + ".\n" +
			"This works now, not only after your death, and coffer cannot tell you when it happens.\n" +
			"So choose three people you trust, in three homes, and keep the disk where they cannot simply take it.",
	}
	if h.Owner != "" {
		q.Text += "\nAn empty field keeps the answer in brackets."
	}

	next := *h

	// Pad the list to three people so that each field has a slot.
	next.People = append(slices.Clone(h.People), "", "", "")[:keyring.HeirCount]
	fields := []struct {
		label  string
		answer *string
		limit  int // characters that fit on the page
	}{
		{"Your name, as your family calls you", &next.Owner, 20},
		{"First person, with telephone number", &next.People[0], 60},
		{"Second person, with telephone number", &next.People[1], 60},
		{"Third person, with telephone number", &next.People[2], 60},
		{"Where the disk is, as you would describe it to them", &next.Place, 200},
	}
	for _, f := range fields {
		if *f.answer != "" {
			f.label += " [" + *f.answer + "]"
		}
		q.Fields = append(q.Fields, ask.Field{Label: f.label, Check: func(typed string) error {
			if n := utf8.RuneCountInString(cmp.Or(typed, *f.answer)); n == 0 || n > f.limit {
				return fmt.Errorf("the sheets need an answer of at most %d characters", f.limit)
			}
			return nil
		}})
	}

	answer, err := s.Ask(ctx, q)
	if err != nil {
		return err
	}
	for i, f := range fields {
		*f.answer = cmp.Or(answer[i], *f.answer)
	}
	*h = next
	return nil
}

// issueHeirSheets produces printable recovery sheets for the selected heirs, who are numbered from 1. It saves them in the
// output directory or, if none is given, has the user print them. Each sheet is a separate PDF, so that two never share
// a piece of paper.
func issueHeirSheets(
	ctx context.Context, s *op.Session, m *machine.Machine, heirs config.Heirs, method keyring.Method, people []int, output string,
) (err error) {
	key := m.Ring.Key()
	switch {
	case len(heirs.People) == 0:
		return errhint.Do(op.Usagef("the settings contain no names for the sheets"),
			"Fill in owner, people and place under [heirs]", action.EditSettings)
	case output == "" && !s.Interactive:
		return op.Usagef("missing --output DIR")
	}

	// The sheets list the folders on the disks that contain the backups.
	page := sheet.HeirPage{Owner: heirs.Owner, People: heirs.People, Place: heirs.Place, Date: method.Since}
	for _, t := range m.Targets() {
		if t.Disk != "" && t.Path != "." && t.Path != "" && !slices.Contains(page.Folders, t.Path) {
			page.Folders = append(page.Folders, t.Path)
		}
	}

	var files []ask.Paper
	for _, p := range people {
		pdf, err := page.PDF(method.Kit.Sheet(key, p))
		if err != nil {
			return err
		}
		files = append(files, ask.Paper{Name: fmt.Sprint("Sheet ", p), PDF: pdf})
	}
	if words := page.Handwritten(); len(words) > 0 {
		s.Warn("coffer cannot print these words, so the sheets have gaps. Write them by hand: %s",
			strings.Join(words, " "))
	}
	if output != "" {
		return writeHeirSheets(s, m, output, files)
	}

	// The owner types one number from the first sheet, which shows that the print is readable.
	first := people[0]
	number := ask.Field{Label: "Number 1 from " + heirs.Names()[first-1] + "'s sheet", Kind: ask.Code}
	number.Check = func(typed string) error {
		var entered keyring.HeirSheet
		if err := entered.Set(1, typed); err != nil {
			return err
		}
		if entered[0] != method.Kit.Sheet(key, first)[0] {
			return errors.New("this is the number of another sheet")
		}
		return nil
	}
	return ask.Steps(ctx, ask.Step{
		Run: func(ctx context.Context) error { return printOrSaveHeirSheets(ctx, s, m, files, number) },
	})
}

// printOrSaveHeirSheets lets the user either print the heirs' sheets or save them in a folder. After printing, the user must
// copy a number from the paper into the given input field, to confirm that the printout is readable.
func printOrSaveHeirSheets(ctx context.Context, s *op.Session, m *machine.Machine, files []ask.Paper, number ask.Field) error {
	sheets := human.Count(len(files), "sheet")
	chosen, err := s.Ask(ctx, ask.Question{
		Title: "Make " + sheets,
		Text:  "Each sheet needs its own piece of paper.",
		Choices: ask.FixedChoices(
			ask.Choice{Value: "print", Name: "Print here", Prints: true},
			ask.Choice{Value: "save", Name: "Save as PDF files", Detail: "To print on another computer", Rare: true}),
		MayHoldPaper: outsideBackups(m.Settings),
	})
	if err != nil {
		return err
	}

	q := ask.Question{
		Title:        "Print " + sheets,
		Text:         "Then type this from the paper to confirm that it is readable.",
		Papers:       files,
		MayHoldPaper: outsideBackups(m.Settings),
		Fields:       []ask.Field{number},
	}
	if chosen.First() == "save" {
		q = ask.Question{
			Title:       "Where should the PDF files go?",
			Text:        "Choose a folder that is not backed up, for example on a USB stick.",
			Fields:      []ask.Field{{Label: "Folder", Kind: ask.Folder, Check: op.Required}},
			AccessEvent: "A sheet for your family was saved",
			Check:       func(answer ask.Answer) error { return writeHeirSheets(s, m, op.Absolute(answer[0]), files) },
		}
	}
	_, err = s.Ask(ctx, q)
	return err
}

// writeHeirSheets writes the heirs' sheets to dir as PDF files. Because any two sheets unlock the backups, it refuses a
// directory that is backed up, is inside a target or is on a target's disk.
func writeHeirSheets(s *op.Session, m *machine.Machine, dir string, files []ask.Paper) error {
	// PaperKeyPath checks a file, so give it an example. It also resolves the links in dir.
	probe, err := PaperKeyPath(m.Settings, filepath.Join(dir, "Sheet.pdf"))
	if err != nil {
		return err
	}
	dir = filepath.Dir(probe)

	for _, f := range files {
		if err := durable.WriteFile(filepath.Join(dir, f.Name+".pdf"), f.PDF, 0o600); err != nil {
			return err
		}
	}
	s.Done("%s in %s. Print on separate pieces of paper, then delete the files.", human.IsOrAre(len(files), "sheet"), dir)
	return nil
}

var errNoSheets = errhint.Do(errors.New("there are no sheets for this key"), "Make them", action.MakeHeirSheets)

// PrintHeirSheets reprints all three existing sheets, or the one selected by name, which is an heir's name or a sheet
// number.
func PrintHeirSheets(ctx context.Context, s *op.Session, m *machine.Machine, name string, all bool, output string) error {
	method := m.Ring.Profile().Heirs()
	names := m.Settings.Heirs.Names()
	if method.Kit == nil {
		return errNoSheets
	}

	var people []int
	for i := range keyring.HeirCount {
		byNumber := name == fmt.Sprint(i+1)
		byName := i < len(names) && strings.EqualFold(name, names[i])
		if all || byNumber || byName {
			people = append(people, i+1)
		}
	}
	if people == nil {
		return errhint.With(op.Usagef("whose sheet?"),
			fmt.Sprintf("Specify one of %s, or the number of a sheet, or use --all.", human.And(names)))
	}

	if err := issueHeirSheets(ctx, s, m, m.Settings.Heirs, method, people, output); err != nil {
		return err
	}
	s.Suggest(advice.Do("If a stranger may have the lost sheet", action.ReplaceHeirSheets))
	return nil
}

// TryHeirSheet checks that an heir still has a valid recovery sheet, and records the check. As proof it takes the first
// number printed on the sheet, prompting for it if number is empty.
func TryHeirSheet(ctx context.Context, s *op.Session, m *machine.Machine, number string) error {
	var err error
	key := m.Ring.Key()
	kit := m.Ring.Profile().Heirs().Kit
	try := func(typed string) error {
		var entered keyring.HeirSheet
		if err := entered.Set(1, typed); err != nil {
			return err
		}
		if entered[0] != kit.Sheet(key, entered.Person())[0] {
			return errhint.Do(errors.New("this is not one of the current sheets"),
				"Ask for the number again. To print the right sheet", action.PrintHeirSheet)
		}
		whose := fmt.Sprint("sheet ", entered.Person())
		if names := m.Settings.Heirs.Names(); len(names) > 0 {
			whose = names[entered.Person()-1] + "'s sheet"
		}
		s.Done("This is %s, and it works. Also ask whether all nine numbers are still readable.", whose)
		return m.RecordHeirConfirmation(entered.Person(), now())
	}

	switch {
	case kit == nil:
		err = errNoSheets
	case number != "":
		err = try(number)
	case s.Interactive:
		_, err = s.Ask(ctx, ask.Question{
			Title:  "Ask for number 1 on the sheet",
			Text:   "Call the person. This number is not secret.",
			Fields: []ask.Field{{Label: "Number 1", Kind: ask.Code}},
			Check:  func(answer ask.Answer) error { return try(answer[0]) },
		})
	default:
		err = op.Usagef("missing NUMBER")
	}
	return err
}

// RemoveHeirSheets revokes the printed sheets that let the user's heirs unlock the backups. The sheets work only
// together with a file stored with the backups, so it withdraws that file. They still unlock older copies of a backup
// disk.
func RemoveHeirSheets(ctx context.Context, s *op.Session, m *machine.Machine) error {
	// Skip this only if an earlier run has recorded the removal, and has cleared the names.
	profile := m.Ring.Profile()
	removalRecorded := profile.Has(keyring.MethodHeirs) && profile.Heirs().Kit == nil
	if !removalRecorded || len(m.Settings.Heirs.People) > 0 {
		if err := m.SetHeirs(ctx, config.Heirs{}, keyring.Method{Kind: keyring.MethodHeirs, Since: now()}); err != nil {
			return err
		}
	}
	next := advice.Say("Destroy at least two of them, because they still open an older copy of a disk.").
		Do("If you cannot", action.ReplaceKey)
	return finishHeirsChange(ctx, s, m, "The sheets are removed.", next)
}
