package checkup

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/upstream"
)

// TestDiagnoseDeadShare: the diagnosis is complete although a target is on an unresponsive network disk.
func TestDiagnoseDeadShare(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	dir := t.TempDir()
	m, err := setup.Create(t.Context(), filepath.Join(dir, "coffer.toml"), &config.Settings{StateDir: filepath.Join(dir, "state"), CacheDir: filepath.Join(dir, "cache"),
		Targets: []config.Target{{Name: "nas", Path: filepath.Join(dir, "nas")}}}, seal.NewKey(), keyring.Method{Kind: keyring.MethodPaper, Since: time.Now()})
	if err == nil {
		m, err = machine.Open(m.File, machine.Options{}) // Create has opened the folder below the share
	}
	if err != nil {
		t.Fatal(err)
	}
	testuser.HungShare(t, filepath.Join(dir, "nas"))
	defer func(limit time.Duration) { testTimeout = limit }(testTimeout)
	testTimeout = time.Millisecond
	if all := Diagnose(t.Context(), m, Target); !slices.ContainsFunc(all, func(f problem.Problem) bool { return f.Text == `"nas" is offline.` }) {
		t.Errorf("got %+v", all)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if _, err := catalog.Open(ctx, m, catalog.Query{}); !errors.Is(err, upstream.ErrUnavailable) { // Ctrl-C ends "coffer history"
		t.Errorf("history: %v", err)
	}
}

// wantFindings compares the findings that have not passed with the starts of texts such as "warning: The disk is full".
func wantFindings(t *testing.T, all problem.List, want ...string) {
	t.Helper()
	var got []string
	for _, p := range all {
		if p.Severity != problem.Passed {
			got = append(got, p.Severity.String()+": "+p.Text)
		}
	}
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		t.Errorf("the findings are %q, want %q", got, want)
	}
}

// The diagnosis of a bucket follows its versioning and its lifecycle rules.
func TestDiagnoseBucket(t *testing.T) {
	server := testminio.Start(t)
	client := server.Client(t)
	testfiles.Must(t, client.MakeBucket(t.Context(), "pail", minio.MakeBucketOptions{}))
	t.Setenv("AWS_ACCESS_KEY_ID", server.Access)
	t.Setenv("AWS_SECRET_ACCESS_KEY", server.Secret)

	dir := t.TempDir()
	settings := &config.Settings{
		StateDir: filepath.Join(dir, "state"),
		CacheDir: filepath.Join(dir, "cache"),
		Targets:  []config.Target{{Name: "pail", URL: server.Endpoint + "/pail"}},
	}
	m, err := setup.Create(t.Context(), filepath.Join(dir, "coffer.toml"), settings, seal.NewKey())
	testfiles.Must(t, err)
	diagnose := func() problem.List { return Target(t.Context(), m.Targets()[0]) }
	setRule := func(rule lifecycle.Rule) {
		rule.ID, rule.Status = "rule", "Enabled"
		testfiles.Must(t, client.SetBucketLifecycle(t.Context(), "pail", &lifecycle.Configuration{Rules: []lifecycle.Rule{rule}}))
	}

	const mutable = "info: pail: the backups are not immutable"
	wantFindings(t, diagnose(), mutable)

	testfiles.Must(t, client.EnableVersioning(t.Context(), "pail"))
	wantFindings(t, diagnose(), mutable, `warning: "pail" keeps old versions forever`)

	expiresVersions := lifecycle.NoncurrentVersionExpiration{NoncurrentDays: versionDays}
	setRule(lifecycle.Rule{NoncurrentVersionExpiration: expiresVersions})
	wantFindings(t, diagnose(), mutable)

	setRule(lifecycle.Rule{NoncurrentVersionExpiration: expiresVersions, Expiration: lifecycle.Expiration{Days: 90}})
	wantFindings(t, diagnose(), mutable, `error: A lifecycle rule deletes objects at "pail" by age`)
}

// The warnings about a new key last until each target has a backup with it.
func TestKeyReplacementWarnings(t *testing.T) {
	h := newFixture(t)
	wantFindings(t, Keys(h.Machine))

	next, err := h.Ring.Next()
	testfiles.Must(t, err)
	wantFindings(t, Keys(h.Machine), "warning: The new key is not in use yet")

	testfiles.Must(t, h.Ring.UseNext(next, h.Settings.Host, keyring.Method{Kind: keyring.MethodPaper}))
	wantFindings(t, Keys(h.Machine), `warning: "disk" still has the old key`, `warning: "nas" `)

	h.reopen()
	f := h.Settings.Folders[0]
	_, _, err = h.disk().BackupWithNewKey(t.Context(), f, h.BackupOptions(f))
	testfiles.Must(t, err)
	wantFindings(t, Keys(h.Machine), `warning: "nas" `)
}
