package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/statefile"
	"coffer/keyring"
)

// HeirsDisks returns the targets that heirs could use: connected disks that any operating system can read. It returns
// an explanatory error if there are none or if this installation lacks the restore programs.
func (m *Machine) HeirsDisks() (all []*Target, err error) {
	// This is the error returned if no target is a disk or a folder.
	err = errhint.Advise(errors.New("the sheets need a disk. Your backups are only in a bucket or on a server"),
		advice.Do("Those are deleted once nobody pays for them. Add a disk", action.AddTarget.For("FOLDER")))
	var offlineErr error
	for _, t := range m.Targets() {
		if t.URL != "" {
			continue
		}
		if !t.Online() || !disk.Exists(t.Dir()) {
			offlineErr = errhint.Advise(fmt.Errorf("%q is not plugged in", t.Name),
				advice.Say("Plug in the disk and try again."))
		} else if why := disk.WhyNotPortable(t.Dir()); why == "" {
			all = append(all, t)
		} else {
			err = errhint.Advise(fmt.Errorf("other computers cannot read %q, because %s", t.Name, why),
				advice.Do("Use a disk with exFAT", action.AddTarget.For("FOLDER")))
		}
	}
	if len(all) == 0 {
		return nil, cmp.Or(offlineErr, err)
	}
	if ProgramsDir() == "" {
		return nil, errhint.With(errors.New("the restore programs are not installed"),
			"Install a release of coffer, or build them: make restore")
	}
	return all, nil
}

// SetHeirs lets the owner's heirs unlock the backups with a new set of printed recovery sheets, which replaces any
// earlier set. It saves their names and the unlock method, and copies the restore programs to the backup disks.
// method.Kit holds the backup key, encrypted so that any two of the new sheets unlock it.
//
// If method.Kit is nil, SetHeirs revokes all sheets instead. Offline targets are updated by their next backup.
func (m *Machine) SetHeirs(ctx context.Context, heirs config.Heirs, method keyring.Method) error {
	if err := config.Edit(m.File, func(cfg *config.Settings) { cfg.Heirs = heirs }); err != nil {
		return err
	}
	m.Settings.Heirs = heirs
	err := m.AddUnlockMethod(ctx, method)
	disks, _ := m.HeirsDisks()
	for _, t := range disks {
		if method.Kit != nil {
			err = errors.Join(err, t.RestorePrograms().Add())
		}
	}
	return err
}

// OutdatedSheets is the kind of problem of a target that has not received the latest change to the heirs' sheets.
const OutdatedSheets problem.Kind = "outdated sheets" // a target still accepts earlier sheets for heirs

// CheckHeirs checks that the owner's heirs could unlock the backups. It reports whether each target accepts their
// latest recovery sheets, and warns if fewer than two disks are usable. It sends no requests.
func (m *Machine) CheckHeirs() problem.List {
	found := problem.List{}
	p := m.Ring.Profile()
	disks := 0
	for _, t := range m.Targets() {
		// Heirs need a disk that every machine can read. A disk that is not connected is assumed to be readable.
		usable := t.URL == "" && (!t.Online() || !disk.Exists(t.Dir()) || disk.WhyNotPortable(t.Dir()) == "")
		switch current := t.State().SheetsVersion == SheetsVersion(p); {
		case !current && p.Heirs().Kit == nil:
			found.Warn(OutdatedSheets, nil, "%q still accepts the sheets until its next backup", t.Name)
		case !current:
			found.Warn(OutdatedSheets, nil,
				"%q will accept these sheets after its next backup. Until then, it accepts any earlier ones", t.Name)
		case usable && p.Heirs().Kit != nil:
			found.OK(problem.Heirs, "%q accepts the sheets", t.Name)
		}
		if usable {
			disks++
		}
	}

	if disks < 2 && p.Heirs().Kit != nil {
		found.Warn(problem.Heirs, advice.Do("Add one and keep it in another home", action.AddTarget.For("FOLDER")),
			"your family has no second disk, and a disk may fail after some years")
	}
	return found
}

// HeirsReminders returns the reminders that are due about the recovery sheets held by the owner's heirs. The owner is
// reminded to print new sheets if the current backup key has none, and once a year to check that each heir still has
// their sheet.
func (m *Machine) HeirsReminders(now time.Time) problem.List {
	const general = "the sheets for your family need attention"
	found := problem.List{}
	sheets := m.Ring.Profile().Heirs()
	names := m.Settings.Heirs.Names()

	// Heirs are configured but the current key has never had sheets, so theirs belong to an older key.
	if sheets.Kind == "" && len(names) > 0 {
		found = append(found, problem.Problem{
			ID:         "old sheets",
			Kind:       problem.Heirs,
			Severity:   problem.Warning,
			Text:       fmt.Sprintf("The sheets of %s open only older backups.", human.And(names)),
			Anonymized: general,
			Hint:       advice.Do("Print new ones", action.ReplaceHeirSheets),
		})
	}

	// Find the last anniversary of the sheets. All heirs are due on that day, so there is one reminder a year.
	anniversary := sheets.Since.AddDate(now.Year()-sheets.Since.Year(), 0, 0)
	if anniversary.After(now) {
		anniversary = anniversary.AddDate(-1, 0, 0)
	}

	// Nobody is due if the sheets were removed (Kit is nil), or are less than a year old. An answer from the three
	// months before the anniversary counts, so that the owner need not call a person again who has just answered.
	olderThanAYear := sheets.Kit != nil && anniversary.After(sheets.Since)
	answersCountFrom := anniversary.AddDate(0, -3, 0)
	var due []string
	for i, confirmed := range m.HeirConfirmations() {
		if olderThanAYear && i < len(names) && confirmed.Before(answersCountFrom) {
			due = append(due, names[i])
		}
	}
	if due != nil {
		found = append(found, problem.Problem{
			Kind:                problem.Heirs,
			Severity:            problem.Warning,
			Text:                fmt.Sprintf("It is time to ask %s about the sheet.", human.And(due)),
			Anonymized:          general,
			Hint:                advice.Do("Call them, then run", action.TryHeirSheet),
			MinReminderInterval: 365 * 24 * time.Hour,
		})
	}
	return found
}

func (m *Machine) confirmationsFile() statefile.File[heirConfirmations] {
	return statefile.JSON[heirConfirmations](filepath.Join(m.Settings.StateDir, "heirs.json"))
}

// heirConfirmations records when each heir last confirmed having their sheet. The times apply only to the set identified by
// SheetsVersion.
type heirConfirmations struct {
	SheetsVersion string                       `json:"sheets"` // see [SheetsVersion]
	Times         [keyring.HeirCount]time.Time `json:"asked"`
}

// HeirConfirmations returns when each heir last confirmed that they still have their current recovery sheet. A zero time
// means never.
func (m *Machine) HeirConfirmations() [keyring.HeirCount]time.Time {
	a, err := m.confirmationsFile().Read()
	if err != nil || a.SheetsVersion != SheetsVersion(m.Ring.Profile()) {
		return [keyring.HeirCount]time.Time{}
	}
	return a.Times
}

// RecordHeirConfirmation records that an heir has confirmed that they still have their recovery sheet. person identifies the
// heir and is 1, 2 or 3.
func (m *Machine) RecordHeirConfirmation(person int, now time.Time) error {
	version := SheetsVersion(m.Ring.Profile())
	return m.confirmationsFile().Update(func(a *heirConfirmations) {
		if a.SheetsVersion != version {
			*a = heirConfirmations{SheetsVersion: version}
		}
		a.Times[person-1] = now
	})
}

// WriteLetter creates a template for the owner's letter to their heirs, unless the letter already exists, and returns
// its path. The letter goes into [keyring.LetterFolder] at the top of a backed-up folder, where the recovery page
// (recover.html) looks for it. The path is "" if no folder is suitable.
func (m *Machine) WriteLetter() (string, error) {
	var places []string
	for _, f := range m.Settings.Folders {
		file := filepath.Join(f.Path, keyring.LetterFolder, keyring.LetterFile)
		if info, err := os.Stat(f.Path); err == nil && info.IsDir() && FolderContaining(m.Settings, file) != "" {
			places = append(places, file)
		}
	}

	if i := slices.IndexFunc(places, disk.Exists); i >= 0 {
		return places[i], nil
	}
	if len(places) == 0 {
		return "", nil
	}

	// Choose the shortest path, because the home folder is usually above the others.
	file := slices.MinFunc(places, func(a, b string) int {
		return strings.Count(a, string(filepath.Separator)) - strings.Count(b, string(filepath.Separator))
	})
	if err := durable.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return "", err
	}
	return file, durable.WriteFile(file, []byte(keyring.Letter), 0o600)
}
