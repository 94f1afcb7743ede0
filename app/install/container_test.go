package install_test

import (
	"errors"
	"testing"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/app/targets"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/upstream"
)

// Backups contain no access keys, and a container has nobody to ask for one that its environment lacks.
func TestContainerKeepsBucketWithoutAccessKey(t *testing.T) {
	paperKey, disk := keyring.PaperText(seal.NewKey()), t.TempDir()
	start := func() *apptest.Machine {
		m := apptest.NewMachine(t)
		m.Write("letter", "dear")
		t.Setenv("COFFER_TARGETS", disk)
		t.Setenv("COFFER_FOLDERS", m.Doc(""))
		startContainer(t, m, paperKey)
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

// The environment wins over the saved access key, so that the old one can be revoked.
func TestContainerAdoptsAccessKey(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	m := apptest.NewMachine(t)
	m.Write("letter", "dear")
	paperKey := keyring.PaperText(seal.NewKey())
	t.Setenv("COFFER_TARGETS", server.Bucket(t, "backups"))
	t.Setenv("COFFER_FOLDERS", m.Doc(""))
	backUpWith := func(access, secret string) error {
		t.Setenv("AWS_ACCESS_KEY_ID", access)
		t.Setenv("AWS_SECRET_ACCESS_KEY", secret)
		started := startContainer(t, m, paperKey)
		folder := started.Settings.Folders[0]
		_, _, err := started.Targets()[0].Backup(t.Context(), folder, started.BackupOptions(folder))
		return err
	}

	testfiles.Must(t, backUpWith(server.Access, server.Secret))
	if err := backUpWith(server.Access, "another secret"); !errors.Is(err, upstream.ErrDenied) {
		t.Errorf("with a wrong secret in the environment, the backup returns %v", err)
	}
	testfiles.Must(t, backUpWith(server.Access, server.Secret))

	// Without the variables, the saved key stays.
	testfiles.Must(t, backUpWith("", ""))
}

// startContainer applies the environment to m, as each start of a container does.
func startContainer(t *testing.T, m *apptest.Machine, paperKey string) *machine.Machine {
	t.Setenv("COFFER_PAPER_KEY", paperKey)
	settings, err := install.ReadContainerSettings(m.Unattended(), targets.Login{})
	testfiles.Must(t, err)
	started, err := install.ApplyContainerSettings(t.Context(), m.Unattended(), &settings)
	testfiles.Must(t, err)
	return started
}
