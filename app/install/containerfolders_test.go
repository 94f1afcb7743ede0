package install_test

import (
	"slices"
	"testing"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/testfiles"
)

// The variables stay set, so a restart must not repeat their answers.
func TestContainerSavesAnswersAboutItsFolders(t *testing.T) {
	m := apptest.NewMachine(t)
	m.Write("letter", "dear")
	disk := t.TempDir()
	t.Setenv("COFFER_TARGETS", disk)
	t.Setenv("COFFER_FOLDERS", m.Doc(""))
	t.Setenv("COFFER_EXCLUDE", "*.iso "+m.Doc("nas"))
	t.Setenv("COFFER_LIVE_DBS", m.Doc("db"))

	paperKey := keyring.PaperText(seal.NewKey())
	testfiles.Must(t, install.ConfirmEmpty(t.Context(), m.Unattended(), containerSettings(t, m, paperKey), []string{disk}))
	for range 2 {
		f := startContainer(t, m, paperKey).Settings.Folders[0]
		if !slices.Equal(f.Exclude, []string{"*.iso", m.Doc("nas")}) || !slices.Equal(f.AllowLiveDatabases, []string{"db"}) {
			t.Errorf("the folder excludes %q, and copies the databases in %q", f.Exclude, f.AllowLiveDatabases)
		}
	}
}
