package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/durable"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
)

func now() time.Time { return time.Now().UTC().Truncate(time.Second) }

// writePaperKey writes the paper key to a new file. An interrupted run may have written it already. Comments in the
// file name the targets.
func (a *app) writePaperKey(file string, settings *config.User, key seal.Key) error {
	file, err := placeForKey(settings, file)
	if err != nil {
		return err
	}
	if _, err := os.Lstat(file); err == nil && !a.hasPaperKey(file, key) {
		return fmt.Errorf("writing the paper key: %s: %w", file, fs.ErrExist)
	}
	text := "# coffer paper key of " + settings.Host + ". It opens all backups.\n"
	for _, t := range sheetOf(settings).Targets {
		text += "# Backups: " + t + "\n"
	}
	if err := durable.WriteFile(file, []byte(text+keyring.PaperText(key)), 0o600); err != nil {
		return fmt.Errorf("writing the paper key: %w", err)
	}
	return nil
}

// placeForKey returns the real path of a file for a paper key. It refuses a file that would be backed up,
// because everybody with an older key could read it there.
func placeForKey(settings *config.User, file string) (string, error) {
	dir, name := filepath.Split(file)
	dir, err := filepath.EvalSymlinks(dir + ".")
	if err == nil && !filepath.IsAbs(dir) { // not filepath.Abs: after a symlink, ".." is not the parent in the path
		var here string
		if here, err = filepath.EvalSymlinks(absolute(".")); err == nil {
			dir = filepath.Join(here, dir)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = upstream.Reword(err, "the folder "+filepath.Dir(file)+" does not exist")
	}
	if err != nil {
		return "", err
	}
	real := filepath.Join(dir, name)
	if folder := cmp.Or(machine.BackedUpIn(settings, real), machine.BackedUpIn(settings, absolute(file))); folder != "" {
		return "", hint(usagef("the paper key must not be in a backup, and %s is in the backups of %s", file, folder), "Choose a file in another place, for example on a USB stick.")
	}
	return real, nil
}

func sheetOf(settings *config.User) keyring.Sheet {
	s := keyring.Sheet{Host: settings.Host, Made: time.Now()}
	for _, t := range settings.Targets {
		s.Targets = append(s.Targets, t.Name+"  "+(&machine.Target{Target: t}).Address())
	}
	return s
}

// givePaperKey is [app.giveKeyPage] without further choices.
func (a *app) givePaperKey(ctx context.Context, settings *config.User, key seal.Key) error {
	_, err := a.giveKeyPage(ctx, settings, key)
	return err
}

// giveKeyPage lets the owner print the key's page of the recovery sheet, or write it by hand. It returns "" when the
// paper is confirmed, or the value of one of the other choices.
func (a *app) giveKeyPage(
	ctx context.Context, settings *config.User, key seal.Key, other ...ask.Choice,
) (chosen string, err error) {
	choices := append([]ask.Choice{
		{Value: "print", Name: "Print it", Prints: true},
		{Value: "write", Name: "Write it by hand"},
	}, other...)
	const text = "If this computer is lost, only this sheet opens your backups. Nobody can replace it for you."
	chosen, err = a.pick(ctx, "Make your recovery sheet", text, choices...)
	if err != nil {
		return "", err
	}

	var q ask.Question
	lines := keyring.Paper(key)
	switch chosen {
	case "print":
		pdf, err := sheetOf(settings).PDF(key)
		if err != nil {
			return "", err
		}
		q = ask.Question{Title: "Print the sheet", Papers: []ask.Paper{{Name: "coffer recovery sheet", PDF: pdf}}}
	case "write":
		q.Title = "Write these four lines on paper"
		q.Button = "I have written them"
		for i, line := range lines {
			q.Secret = append(q.Secret, ask.Line{Label: fmt.Sprint("Line ", i+1), Text: line})
		}
		if _, err := a.question(ctx, q); err != nil {
			return "", err
		}
		q = ask.Question{Title: "Type the four lines from your paper"}
	default:
		return chosen, nil
	}

	for i, line := range lines {
		if chosen == "print" && i != 2 {
			continue
		}
		q.Fields = append(q.Fields, ask.Field{Label: fmt.Sprint("Line ", i+1), Kind: ask.Code, Check: func(typed string) error {
			got, err := keyring.ParsePaperLine(i+1, typed)
			want, _ := keyring.ParsePaperLine(i+1, line)
			if err == nil && !bytes.Equal(got, want) {
				err = errors.New("this line belongs to another key")
			}
			return err
		}})
	}
	_, err = a.question(ctx, q)
	return "", err
}

// tryPaperKey asks for one line from the paper, to be sure that the user has the paper key.
func (a *app) tryPaperKey(ctx context.Context, key seal.Key) error {
	n := 1 + rand.IntN(keyring.PaperLines)
	want, _ := keyring.ParsePaperLine(n, keyring.Paper(key)[n-1]) // never fails
	err := a.askUntil(ctx, fmt.Sprintf("Type line %d from the paper: ", n), func(typed string) error {
		got, err := keyring.ParsePaperLine(n, typed)
		if err == nil && !bytes.Equal(got, want) {
			err = hint(errors.New("this line belongs to another paper key"), "Use the one that you just printed.")
		}
		return err
	})
	if err == nil {
		a.done("Correct. Keep the paper away from this machine.")
	}
	return err
}

// hasPaperKey reports whether file contains key.
func (a *app) hasPaperKey(file string, key seal.Key) bool {
	written, err := a.readPaperKey(file)
	return err == nil && written.Equal(key)
}

func (a *app) readPaperKey(file string) (seal.Key, error) {
	text, err := a.readSecret(file)
	if err != nil {
		return seal.Key{}, fmt.Errorf("reading the paper key: %w", err)
	}
	return keyring.ParsePaper(text)
}
