package checkup

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/seal"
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
	if all := Diagnose(t.Context(), m); !slices.ContainsFunc(all, func(f problem.Problem) bool { return f.Text == `"nas" is offline.` }) {
		t.Errorf("got %+v", all)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if _, err := catalog.Open(ctx, m, catalog.Query{}); !errors.Is(err, upstream.ErrUnavailable) { // Ctrl-C ends "coffer history"
		t.Errorf("history: %v", err)
	}
}
