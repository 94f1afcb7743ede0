package install_test

import (
	"errors"
	"os"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/app/targets"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/errhint"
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
	newContainer := func() *apptest.Machine {
		m := apptest.NewMachine(t)
		m.Write("letter", "dear")
		t.Setenv("COFFER_TARGETS", disk)
		t.Setenv("COFFER_FOLDERS", m.Doc(""))
		return m
	}

	lost := newContainer()
	testfiles.Must(t, install.ConfirmEmpty(t.Context(), lost.Unattended(), containerSettings(t, lost, paperKey), []string{disk}))
	bucket := config.Target{Name: "bucket", URL: "https://127.0.0.1:1/backups"}
	testfiles.Must(t, machine.SaveAccessKeys(lost.File, &bucket, "access", "secret"))
	testfiles.Must(t, config.Add(lost.File, &config.Settings{Targets: []config.Target{bucket}}))
	m := lost.Open()
	folder := m.Settings.Folders[0]
	_, _, err := m.Targets()[0].Backup(t.Context(), folder, m.BackupOptions(folder))
	testfiles.Must(t, err)

	if _, err := startContainer(t, newContainer(), paperKey).Target("bucket"); err != nil {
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

// An empty folder may be an unmounted disk, so it becomes a target only once the user has confirmed it. That holds for the
// first start, and for a folder that is added later.
func TestContainerNeedsFirstStep(t *testing.T) {
	paperKey, first, second := keyring.PaperText(seal.NewKey()), t.TempDir(), t.TempDir()
	m := apptest.NewMachine(t)
	m.Write("letter", "dear")
	t.Setenv("COFFER_FOLDERS", m.Doc(""))
	confirm := func(folder string) error {
		return install.ConfirmEmpty(t.Context(), m.Unattended(), containerSettings(t, m, paperKey), []string{folder})
	}

	for i, folder := range []string{first, second} {
		t.Setenv("COFFER_TARGETS", strings.Join([]string{first, second}[:i+1], " "))
		_, err := install.ApplyContainerSettings(t.Context(), m.Unattended(), new(containerSettings(t, m, paperKey)))
		written, readErr := os.ReadDir(folder)
		testfiles.Must(t, readErr)
		if !errhint.Of(err).Offers(action.FillContainer.With(action.Empty(folder))) || len(written) > 0 {
			t.Fatalf("a start with the empty folder %d returns %v, and writes %v", i+1, err, written)
		}

		testfiles.Must(t, confirm(folder))
		if got := len(startContainer(t, m, paperKey).Targets()); got != i+1 {
			t.Fatalf("the container has %d targets, want %d", got, i+1)
		}
	}

	// A container that is set up starts without a disk, but does not start over there.
	testfiles.Must(t, errors.Join(os.RemoveAll(first), os.Mkdir(first, 0o700)))
	startContainer(t, m, paperKey)
	if err := confirm(first); err == nil || machine.HasBackups(first) {
		t.Errorf("confirming a target of the volume returns %v", err)
	}
}

// containerSettings reads the environment, with the given paper key.
func containerSettings(t *testing.T, m *apptest.Machine, paperKey string) install.ContainerSettings {
	t.Setenv("COFFER_PAPER_KEY", paperKey)
	settings, err := install.ReadContainerSettings(m.Unattended(), targets.Login{})
	testfiles.Must(t, err)
	return settings
}

// startContainer applies the environment to m, as each start of a container does.
func startContainer(t *testing.T, m *apptest.Machine, paperKey string) *machine.Machine {
	started, err := install.ApplyContainerSettings(t.Context(), m.Unattended(), new(containerSettings(t, m, paperKey)))
	testfiles.Must(t, err)
	return started
}
