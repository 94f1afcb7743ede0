package targets_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/machine"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
)

// setUpAt returns a machine that has backed up a letter to place, and the file with its paper key.
func setUpAt(t *testing.T, place string) (m *apptest.Machine, paperKey string) {
	t.Helper()
	m = apptest.NewMachine(t)
	m.Write("letter", "")
	paperKey = filepath.Join(t.TempDir(), "key")
	o := install.SetupOptions{Yes: true, Folders: []string{m.Doc("")}, Target: place, PaperKey: paperKey}
	_, err := install.Setup(t.Context(), m.Unattended(), o)
	testfiles.Must(t, err)
	m.SaveLetter("draft")
	return m, paperKey
}

func moveTo(m *apptest.Machine, place string) (said string, err error) {
	return m.RunUnattended(func(ctx context.Context, s *op.Session, m *machine.Machine) error {
		return targets.Move(ctx, s, m, targets.MoveOptions{Location: place})
	})
}

func mustMoveTo(m *apptest.Machine, place string) (said string) {
	m.T.Helper()
	said, err := moveTo(m, place)
	if err != nil {
		m.T.Fatalf("moving to %s: %v, after\n%s", place, err, said)
	}
	return said
}

func startBucket(t *testing.T) (address string) {
	server := testminio.Start(t)
	t.Setenv("AWS_ACCESS_KEY_ID", server.Access)
	t.Setenv("AWS_SECRET_ACCESS_KEY", server.Secret)
	return server.Bucket(t, "anna")
}

// wantError checks that err or its remedy contains text.
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil {
		t.Fatalf("there is no error about %q", text)
	}
	_, remedy := op.Explain(err)
	apptest.WantText(t, err.Error()+"\n"+remedy.String(), text)
}

func TestBucketIsNotMovedOntoItself(t *testing.T) {
	need.Slow(t)
	bucket := startBucket(t)
	m, _ := setUpAt(t, bucket)
	otherHost := strings.Replace(bucket, "127.0.0.1", "localhost", 1)
	for _, alias := range []string{bucket + "/", otherHost} {
		_, err := moveTo(m, alias)
		wantError(t, err, "under another address")
		wantError(t, targets.Add(t.Context(), m.Unattended(), m.Open(), targets.AddOptions{Location: alias}), "under another address")
	}

	// After a recovery, the ID of a target may be unknown.
	testfiles.Must(t, os.RemoveAll(m.Open().Targets()[0].StateDir()))
	wantError(t, targets.Add(t.Context(), m.Unattended(), m.Open(), targets.AddOptions{Location: otherHost}), "under another address")
	if all := m.Open().Targets(); len(all) != 1 || all[0].URL != bucket {
		t.Fatalf("the targets are %v", all)
	}

	apptest.WantText(t, mustMoveTo(m, otherHost+"/inner"), "Do not erase it")
}

func TestOnlyProvenCopyLetsOldTargetBeErased(t *testing.T) {
	old, copied, renamed := t.TempDir(), filepath.Join(t.TempDir(), "copy"), filepath.Join(t.TempDir(), "renamed")
	m, _ := setUpAt(t, old)
	testfiles.Must(t, os.CopyFS(copied, os.DirFS(old)))
	apptest.WantText(t, mustMoveTo(m, copied), "before you erase it")

	// The old address is gone, as when a server has got a new name.
	testfiles.Must(t, os.Rename(copied, renamed))
	said := mustMoveTo(m, renamed)
	apptest.WantText(t, said, "the same storage under another address", "will not mention the new place")
	if strings.Contains(said, "erase it") {
		t.Errorf("got\n%s", said)
	}
}
