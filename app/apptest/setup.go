package apptest

import (
	"context"
	"maps"
	"path/filepath"
	"testing"

	"coffer/app/install"
	"coffer/app/op"
	"coffer/daemon/service"
	"coffer/internal/ask"
	"coffer/test/testfiles"
)

// SetUp answers the questions of the setup on a new machine, and makes a first backup. It returns the folder of the
// target, and the notepad with the key.
func SetUp(t *testing.T) (m *Machine, targetDir string, key *Notepad) {
	targetDir = t.TempDir()
	m, key = SetUpAt(t, targetDir)
	return m, targetDir, key
}

// SetUpAt is like [SetUp], but uses the given empty folder as the target.
func SetUpAt(t *testing.T, targetDir string) (m *Machine, key *Notepad) {
	m = NewMachine(t)
	key = new(Notepad)
	testfiles.Write(t, m.Home, "docs/letter", "")
	answers := key.With(Answers{
		"What should coffer back up?": Pick("Only some folders"),
		"Which folders?":              Enter(filepath.Join(m.Home, "docs")),
		TitleTarget:                   Pick("A folder"),
		"A folder":                    Enter(targetDir),
	})

	// Nothing can start the service here, which the setup must not call a success.
	result := m.Run(ask.ErrIncomplete, answers, func(ctx context.Context, s *op.Session) error {
		_, err := install.Setup(ctx, s, install.SetupOptions{})
		return err
	})
	if result.Headline != "" || !result.Offers(service.Command("start")) {
		t.Fatalf("got %+v", result)
	}
	m.SaveLetter("Dear Anna")
	return m, key
}

// RecoverFrom runs the recovery on a new machine. answers add to those of a user whose machine was not stolen.
func RecoverFrom(t *testing.T, targetDir string, want error, answers Answers) (*Machine, ask.Result) {
	all := Answers{"stolen?": Pick("No"), "Put your files back": Pick("Yes")}
	maps.Copy(all, answers)
	m := NewMachine(t)
	return m, m.Run(want, all, func(ctx context.Context, s *op.Session) error {
		_, err := install.Recover(ctx, s, install.RecoverOptions{Target: targetDir})
		return err
	})
}

// WithSheet returns the answers of a user who types the key from the notepad.
func WithSheet(key *Notepad) Answers {
	return Answers{"How can you open": Pick("My recovery sheet"), "Type the key": Enter(key.Lines...)}
}

// CheckHeadline checks the headline of a result.
func CheckHeadline(t *testing.T, r ask.Result, want string) {
	t.Helper()
	if r.Headline != want {
		t.Errorf("the headline is %q, want %q: %+v", r.Headline, want, r)
	}
}

// SetUpWithSchedule sets up a machine that backs up ~/docs, and returns it with that path.
func SetUpWithSchedule(t *testing.T, schedule ...string) (m *Machine, docs string) {
	m = NewMachine(t)
	testfiles.Write(t, m.Home, "docs/letter", "")
	docs = filepath.Join(m.Home, "docs")
	o := install.SetupOptions{Target: t.TempDir(), Folders: []string{docs}, Schedule: schedule, PaperKey: filepath.Join(t.TempDir(), "key")}
	_, err := install.Setup(t.Context(), m.Unattended(), o)
	testfiles.Must(t, err)
	return m, docs
}

// SetUpWithDocs returns a computer whose folder "docs" is backed up to one target.
func SetUpWithDocs(t *testing.T) *Machine {
	m := NewMachine(t)
	m.Write("letter", "dear")
	o := install.SetupOptions{Yes: true, Folders: []string{m.Doc("")}, Target: t.TempDir(), PaperKey: filepath.Join(t.TempDir(), "key")}
	_, err := install.Setup(t.Context(), m.Unattended(), o)
	testfiles.Must(t, err)
	return m
}
