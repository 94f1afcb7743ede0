package keys

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"slices"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/sheet"
	"coffer/seal"
)

// WriteKeyPage writes the page with the key to a new PDF file.
func WriteKeyPage(s *op.Session, m *machine.Machine, output string) error {
	page := newKeyPage(m.Settings, m.Ring.Key())
	pdf, err := page.pdf()
	if err != nil {
		return err
	}
	file, err := PaperKeyPath(m.Settings, output)
	if err != nil {
		return err
	}
	if _, err := os.Lstat(file); err == nil {
		return op.Usagef(`"%s" already exists`, output)
	}

	if err := durable.WriteFile(file, pdf, 0o600); err != nil {
		return err
	}
	if err := sheet.RecordKey(m.Settings.StateDir, page.content); err != nil {
		return err
	}
	if err := AddPaperMethod(m); err != nil {
		return err
	}

	s.Done("%s opens everything. Print it, then delete the file.", output)
	if gaps := page.unprintableNote(); gaps != "" {
		s.Suggest(advice.Say(gaps))
	}
	return nil
}

// TryPaperKey verifies and records that the owner has the current key on paper.
func TryPaperKey(ctx context.Context, s *op.Session, m *machine.Machine, file string) (err error) {
	own := m.Ring.State().Own
	switch {
	case file != "":
		err = tryKeyFile(s, own, file)
	case s.Interactive:
		err = tryKeyLine(ctx, s, own)
	default:
		err = op.Usagef("missing --paper-key FILE")
	}
	if err != nil {
		return err
	}

	if err := sheet.RecordKeyWithoutTargets(m.Settings.StateDir, own[0]); err != nil {
		return err
	}
	if err := AddPaperMethod(m); err != nil {
		return err
	}

	s.Done("Correct.")
	if file == "" {
		s.TellProblems(sheet.Problems(m))
	}
	return nil
}

// tryKeyFile returns an error unless file contains the newest of the owner's keys, own[0].
func tryKeyFile(s *op.Session, own []seal.Key, file string) error {
	written, err := ReadPaperKey(s, file)
	if err != nil {
		return err
	}
	return checkKeyAge(slices.IndexFunc(own, written.Equal))
}

// tryKeyLine prompts for a randomly chosen line of the paper key until the answer matches the newest key, own[0].
func tryKeyLine(ctx context.Context, s *op.Session, own []seal.Key) error {
	n := 1 + rand.IntN(keyring.PaperLines)
	field := lineField(n, own[0])
	field.Check = func(typed string) error {
		part, err := keyring.ParsePaperLine(n, typed)
		if err != nil {
			return err
		}
		return checkKeyAge(slices.IndexFunc(own, func(key seal.Key) bool { return hasLine(key, n, part) }))
	}

	_, err := s.Ask(ctx, ask.Question{
		Title:  "Check your recovery sheet",
		Text:   "Fetch the page with your key, and type this line from it.",
		Fields: []ask.Field{field},
	})
	return err
}

// checkKeyAge returns an error unless the user's printed key is the current backup key. The argument is 0 for the
// current key, positive for an older key and -1 for an unknown one.
func checkKeyAge(age int) error {
	switch {
	case age > 0:
		return errhint.Do(errors.New("this is an old paper key"),
			"Keep it, because it opens your older backups. Print the new one", action.PrintSheet)
	case age < 0:
		return errhint.Do(errors.New("this is a different paper key"),
			"Keep it if it still opens other backups. Print the right one", action.PrintSheet)
	}
	return nil
}
