package targets_test

import (
	"path/filepath"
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
	"coffer/upstream"
)

func TestFolderWithAnyNameIsTarget(t *testing.T) {
	place := newFolder(t, "Photos & Video (2TB)")
	m, key := setUpAt(t, `"`+place+`" `)
	wantError(t, targets.Add(t.Context(), m.Unattended(), m.Open(), targets.AddOptions{Location: t.TempDir(), Name: "a/b"}), `the name "a/b"`)
	wantError(t, targets.Add(t.Context(), m.Unattended(), m.Open(), targets.AddOptions{Location: place + "," + place}), "not with commas")

	m = apptest.NewMachine(t)
	_, err := install.Recover(t.Context(), m.Unattended(), install.RecoverOptions{Yes: true, Target: place, PaperKey: key})
	testfiles.Must(t, err)
	m.CheckLetter("draft")
}

func TestQuotesDoNotHideRcloneOptions(t *testing.T) {
	_, err := targets.ParseTyped(`"rclone::alias,remote=x:backups"`)
	wantError(t, err, "without options")
}

func TestStrayTextInAddress(t *testing.T) {
	need.Slow(t)
	bucket := startBucket(t)
	m, key := setUpAt(t, bucket+" ")
	for typed, want := range map[string]string{"/app ": `ends with " "`, `/app"`: `ends with "\""`, "/app,/backup": "not with commas"} {
		wantError(t, targets.Add(t.Context(), m.Unattended(), m.Open(), targets.AddOptions{Location: bucket + typed}), want)

		// A container adds its targets like this.
		wantError(t, m.Open().AddTarget(t.Context(), config.Target{Name: "second", URL: bucket + typed}), want)
	}

	// A target that exists stays usable.
	existing := config.Target{URL: bucket + "/app "}
	b, err := machine.OpenBackend(t.Context(), existing)
	testfiles.Must(t, err)
	testfiles.Must(t, keyring.SaveTarget(t.Context(), b, seal.NewID(), upstream.PutOptions{}))
	testfiles.Must(t, b.Close())
	existing.Name = "second"
	testfiles.Must(t, m.Open().AddTarget(t.Context(), existing))
	testfiles.Must(t, targets.Remove(t.Context(), m.Unattended(), m.Open(), "second"))
	testfiles.Must(t, targets.Add(t.Context(), m.Unattended(), m.Open(), targets.AddOptions{Location: existing.URL}))
	m.SaveLetter("final")

	recoverFrom := func(place string) error {
		m = apptest.NewMachine(t)
		_, err := install.Recover(t.Context(), m.Unattended(), install.RecoverOptions{Yes: true, Target: place, PaperKey: key})
		return err
	}
	wantError(t, recoverFrom(bucket+"/app"), "similar address: "+bucket+"/app%20")
	wantError(t, recoverFrom(bucket+`/app"`), "similar address: "+bucket+"/app%20")
	for _, place := range []string{bucket + "/app%20", existing.URL} {
		testfiles.Must(t, recoverFrom(place))
		m.CheckLetter("final")
	}

	// A container that has lost its volume does not start over next to its backups.
	m = apptest.NewMachine(t)
	t.Setenv(install.TargetsVariable, bucket+"/app")
	t.Setenv("COFFER_FOLDERS", t.TempDir())
	t.Setenv("COFFER_PAPER_KEY_FILE", key)
	c, err := install.ReadContainerSettings(m.Unattended(), targets.Login{})
	testfiles.Must(t, err)
	_, err = install.ApplyContainerSettings(t.Context(), m.Unattended(), &c)
	wantError(t, err, "similar address: "+bucket+"/app%20")
	testfiles.Must(t, install.ConfirmEmpty(t.Context(), m.Unattended(), c, []string{bucket + "/app"}))

	// The suggested address leads to the target that the settings spell differently.
	testfiles.Must(t, m.Open().AddTarget(t.Context(), existing))
	t.Setenv(install.TargetsVariable, bucket+"/app "+bucket+"/app%20")
	c, err = install.ReadContainerSettings(m.Unattended(), targets.Login{})
	testfiles.Must(t, err)
	_, err = install.ApplyContainerSettings(t.Context(), m.Unattended(), &c)
	testfiles.Must(t, err)
}

func TestFolderIsNotItsOwnTarget(t *testing.T) {
	const refusal = "cannot hold its own backups"
	m := apptest.NewMachine(t)
	m.Write("letter", "dear")
	o := install.SetupOptions{Yes: true, Folders: []string{m.Doc("")}, Target: m.Doc(""), PaperKey: filepath.Join(t.TempDir(), "key")}
	_, err := install.Setup(t.Context(), m.Unattended(), o)
	wantError(t, err, refusal)

	m = apptest.SetUpWithDocs(t)
	wantError(t, targets.Add(t.Context(), m.Unattended(), m.Open(), targets.AddOptions{Location: m.Doc("")}), refusal)
	_, err = moveTo(m, m.Doc(""))
	wantError(t, err, refusal)
}
