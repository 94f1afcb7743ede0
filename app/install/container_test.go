package install_test

import (
	"testing"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/app/targets"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/test/testfiles"
)

// Backups contain no access keys, and a container has nobody to ask for one that its environment lacks.
func TestContainerKeepsBucketWithoutAccessKey(t *testing.T) {
	paperKey, disk := keyring.PaperText(seal.NewKey()), t.TempDir()
	start := func() *apptest.Machine {
		m := apptest.NewMachine(t)
		m.Write("letter", "dear")
		t.Setenv("COFFER_TARGETS", disk)
		t.Setenv("COFFER_FOLDERS", m.Doc(""))
		t.Setenv("COFFER_PAPER_KEY", paperKey)
		settings, err := install.ReadContainerSettings(m.Unattended(), targets.Login{})
		testfiles.Must(t, err)
		_, err = install.ApplyContainerSettings(t.Context(), m.Unattended(), &settings)
		testfiles.Must(t, err)
		return m
	}

	lost := start()
	bucket := config.Target{Name: "bucket", URL: "https://127.0.0.1:1/backups"}
	testfiles.Must(t, machine.SaveAccessKeys(lost.File, &bucket, "access", "secret"))
	testfiles.Must(t, config.Add(lost.File, &config.Settings{Targets: []config.Target{bucket}}))
	m := lost.Open()
	folder := m.Settings.Folders[0]
	_, _, err := m.Targets()[0].Backup(t.Context(), folder, m.BackupOptions(folder))
	testfiles.Must(t, err)

	if _, err := start().Open().Target("bucket"); err != nil {
		t.Error(err)
	}
}
