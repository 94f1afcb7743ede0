package coverage_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/coverage"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/test/testfiles"
)

type fixture struct {
	*machine.Machine
	t *testing.T
}

// newFixture returns a machine that keeps its own files in dir. It finds no Docker.
func newFixture(t *testing.T, dir, target string, folder config.Folder) *fixture {
	t.Setenv("PATH", filepath.Join(dir, "bin"))
	t.Setenv("INVOCATION_ID", "")
	settings := &config.Settings{
		StateDir: filepath.Join(dir, "state"),
		CacheDir: filepath.Join(dir, "cache"),
		Folders:  []config.Folder{folder},
		Targets:  []config.Target{{Name: "disk", Path: target}},
	}
	m, err := setup.Create(t.Context(), filepath.Join(dir, "coffer.toml"), settings, seal.NewKey(), keyring.Method{Kind: keyring.MethodPaper})
	testfiles.Must(t, err)
	return &fixture{m, t}
}

// newHome returns a machine that backs up dir/home.
func newHome(t *testing.T) (h *fixture, dir string) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	testfiles.Must(t, err)
	testfiles.Write(t, dir, "home/letter", "dear")
	return newFixture(t, dir, filepath.Join(dir, "target"), config.Folder{Path: filepath.Join(dir, "home")}), dir
}

func (f *fixture) reopen() {
	f.t.Helper()
	var err error
	f.Machine, err = machine.Open(f.File, machine.Options{})
	testfiles.Must(f.t, err)
}

func (f *fixture) change(change func(*config.Settings)) {
	f.t.Helper()
	testfiles.Must(f.t, config.Edit(f.File, change))
	f.reopen()
}

func (f *fixture) add(folder config.Folder) {
	f.change(func(s *config.Settings) { s.Folders = append(s.Folders, folder) })
}

func (f *fixture) exclude(pattern string) {
	f.change(func(s *config.Settings) { s.Folders[0].Exclude = append(s.Folders[0].Exclude, pattern) })
}

func (f *fixture) accept(path string) {
	f.t.Helper()
	names, err := coverage.AcceptMissing(f.t.Context(), f.Machine, path)
	if err != nil || len(names) != 1 {
		f.t.Fatalf("accepting %s: %q, %v", path, names, err)
	}
	f.reopen()
}

func (f *fixture) backUp() {
	f.t.Helper()
	folder := f.Settings.Folders[0]
	_, _, err := f.Targets()[0].Backup(f.t.Context(), folder, f.BackupOptions(folder))
	testfiles.Must(f.t, err)
}

// want compares the problems with lines of the form "SEVERITY PATH".
func (f *fixture) want(found problem.List, want ...string) {
	f.t.Helper()
	var got []string
	for _, p := range found {
		_, path, _ := strings.Cut(p.ID, ":")
		got = append(got, fmt.Sprint(p.Severity, " ", path))
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("got %q, want %q", got, want)
	}
}

func TestOnlyDataThatStaysFailsTheStatus(t *testing.T) {
	h, _ := newHome(t)
	share := []coverage.Finding{{Kind: coverage.Share, Path: "/nas"}}
	start := time.Now()
	for _, step := range []struct {
		hours time.Duration
		found []coverage.Finding
		want  []string
	}{
		{0, share, []string{"warning /nas"}},
		{8, share, []string{"warning /nas"}},
		{9, nil, nil},
		{200, nil, nil},
		{201, share, []string{"warning /nas"}}, // a new visit
		{210, nil, nil},                        // a reboot
		{225, share, []string{"error /nas"}},
		{900, share, []string{"error /nas"}}, // the machine was off
	} {
		found := coverage.JudgeAt(h.Machine, step.found, start.Add(step.hours*time.Hour))
		h.want(found, step.want...)
		if len(found) > 0 && (found[0].After > 24*time.Hour) != (found[0].Severity == problem.Warning) {
			t.Errorf("after %d hours, the %v is notified after %v", step.hours, found[0].Severity, found[0].After)
		}
	}
}

// The servers run in another container, so that only their files show them.
func TestLiveDatabaseNeedsAnAnswer(t *testing.T) {
	h, dir := newHome(t)
	for _, name := range []string{
		"a/PG_VERSION", "a/postmaster.pid", "b/ibdata1", "b/ibtmp1", "c/ibdata1", "c/ibtmp1", "d/ibdata1", "d/ibtmp1",
		"stopped/PG_VERSION", ".local/mail/ibdata1", ".local/mail/ibtmp1", "notes/postmaster.pid",
	} {
		testfiles.Write(t, dir, "home/"+name, "")
	}
	at := func(name string) string { return filepath.Join(dir, "home", name) }
	h.backUp()
	h.want(coverage.CheckApps(t.Context(), h.Machine), "warning "+at("a"), "warning "+at("b"), "warning "+at("c"), "warning "+at("d"))

	h.add(config.Folder{Path: at("a.sql"), Command: []string{"dump"}})
	h.exclude("/b")
	_, err := coverage.AcceptLiveDatabases(h.Machine, at("c"))
	testfiles.Must(t, err)
	h.reopen()
	h.want(coverage.CheckApps(t.Context(), h.Machine), "warning "+at("d"))

	testfiles.Must(t, os.Remove(at("d/ibtmp1")))
	h.want(coverage.CheckApps(t.Context(), h.Machine))
}
