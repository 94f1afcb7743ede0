package machine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
)

// HeirsDisks returns the disks that are plugged in and that every computer can read. If there is none, the error says
// why.
func (m *Machine) HeirsDisks() (all []*Target, err error) {
	err = errhint.With(errors.New("the sheets need a disk. Your backups are only in a bucket or on a server"),
		"These are deleted when nobody pays for them any more. Add a disk: coffer target add FOLDER")
	var away error
	for _, t := range m.Targets() {
		if t.URL != "" {
			continue
		}
		if !t.Answers() || !disk.Exists(t.Dir()) {
			away = errhint.With(fmt.Errorf("%q is not plugged in", t.Name), "Plug the disk in, and try again.")
		} else if why := disk.Unportable(t.Dir()); why == "" {
			all = append(all, t)
		} else {
			err = errhint.With(fmt.Errorf("other computers cannot read %q, because %s", t.Name, why),
				"Use a disk with exFAT: coffer target add FOLDER")
		}
	}
	if len(all) == 0 {
		return nil, cmp.Or(away, err)
	}
	if Programs() == "" {
		return nil, errhint.With(errors.New("this installation lacks the restore programs"),
			"Install a release of coffer, or build them: make restore")
	}
	return all, nil
}

// SetHeirs makes the kit of way the only one that this machine's targets accept. Without a kit, they accept none.
// Targets that do not answer follow with their next backup.
func (m *Machine) SetHeirs(ctx context.Context, heirs config.Heirs, way keyring.Method) error {
	if err := config.Edit(m.File, func(u *config.User) { u.Heirs = heirs }); err != nil {
		return err
	}
	m.Settings.Heirs = heirs
	err := m.AddMethod(ctx, way)
	disks, _ := m.HeirsDisks()
	for _, t := range disks {
		if way.Kit != nil {
			err = errors.Join(err, t.AddPrograms())
		}
	}
	return err
}

// OutdatedSheets is the check of a finding about a target that lacks the last change of the sheets.
const OutdatedSheets = "outdated sheets"

// HeirsFindings says which targets accept the sheets. It sends no request.
func (m *Machine) HeirsFindings() []Finding {
	f := Findings{}
	p := m.Ring.Profile()
	disks := 0
	for _, t := range m.Targets() {
		usable := t.URL == "" && (!t.Answers() || !disk.Exists(t.Dir()) || disk.Unportable(t.Dir()) == "")
		switch current := t.State().Sheets == Sheets(p); {
		case !current && p.Heirs().Kit == nil:
			f.Warn(OutdatedSheets, "", "%q still accepts the sheets until its next backup", t.Name)
		case !current:
			f.Warn(OutdatedSheets, "",
				"%q accepts these sheets after its next backup. Until then, it accepts the earlier ones, if there were any", t.Name)
		case usable && p.Heirs().Kit != nil:
			f.OK("heirs", "%q accepts the sheets", t.Name)
		}
		if usable {
			disks++
		}
	}

	if disks < 2 && p.Heirs().Kit != nil {
		f.Warn("heirs", "Add one, and keep it in another home: coffer target add FOLDER",
			"your family has no second disk, and a disk may fail after some years")
	}
	return f
}

// HeirsReminders says whether the owner must print new sheets, or ask the heirs about theirs.
func (m *Machine) HeirsReminders(now time.Time) []Finding {
	f := Findings{}
	way := m.Ring.Profile().Heirs()
	names := m.Settings.Heirs.Names()
	if way.Kind == "" && len(names) > 0 {
		f.Warn("old sheets", "Print new ones: coffer heirs replace", "the sheets of %s open only older backups",
			human.And(names))
	}

	// All three are due on the anniversary of the sheets, so there is one reminder a year.
	day := way.Since.AddDate(now.Year()-way.Since.Year(), 0, 0)
	if day.After(now) {
		day = day.AddDate(-1, 0, 0)
	}

	var due []string
	for i, asked := range m.HeirsAsked() {
		if way.Kit != nil && day.After(way.Since) && i < len(names) && asked.Before(day.AddDate(0, -3, 0)) {
			due = append(due, names[i])
		}
	}
	if due != nil {
		f.Warn("heirs", "Call, and type: coffer heirs try", "it is time to ask %s about the sheet", human.And(due))
	}
	return f
}

// askedFile is in the state folder, and contains an askedHeirs.
const askedFile = "heirs.json"

type askedHeirs struct {
	Sheets string                   `json:"sheets"` // see Sheets
	Asked  [keyring.Heirs]time.Time `json:"asked"`
}

// HeirsAsked returns when each person last read number 1 of the current sheet to the owner; zero if never.
func (m *Machine) HeirsAsked() (never [keyring.Heirs]time.Time) {
	var a askedHeirs
	raw, _ := os.ReadFile(filepath.Join(m.Settings.StateDir, askedFile))
	if json.Unmarshal(raw, &a) != nil || a.Sheets != Sheets(m.Ring.Profile()) {
		return never
	}
	return a.Asked
}

// RememberAsked records that person 1, 2 or 3 still has the sheet.
func (m *Machine) RememberAsked(person int, now time.Time) error {
	a := askedHeirs{Sheets(m.Ring.Profile()), m.HeirsAsked()}
	a.Asked[person-1] = now
	raw, err := json.Marshal(a)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(m.Settings.StateDir, askedFile), raw, 0o600)
}

// WriteLetter creates the letter to the heirs, unless it exists, and returns its path. It is at the top of a folder
// that is backed up, where recover.html looks for it. The path is "" if there is no such folder.
func (m *Machine) WriteLetter() (string, error) {
	var places []string
	for _, f := range m.Settings.Folders {
		file := filepath.Join(f.Path, keyring.LetterFolder, keyring.LetterFile)
		if info, err := os.Stat(f.Path); err == nil && info.IsDir() && BackedUpIn(m.Settings, file) != "" {
			places = append(places, file)
		}
	}
	if i := slices.IndexFunc(places, disk.Exists); i >= 0 {
		return places[i], nil
	}
	if len(places) == 0 {
		return "", nil
	}
	file := slices.MinFunc(places, func(a, b string) int { // the home folder is usually above the others
		return strings.Count(a, string(filepath.Separator)) - strings.Count(b, string(filepath.Separator))
	})
	if err := durable.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return "", err
	}
	return file, durable.WriteFile(file, []byte(keyring.Letter), 0o600)
}
