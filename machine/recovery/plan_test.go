package recovery

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// Secrets from a newer backup replace those from an older one, but not those that the user has typed.
func TestImportSecrets(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	if err := machine.SaveSecret(file, "secrets/typed", "typed"); err != nil {
		t.Fatal(err)
	}
	p := &planner{Search: &Search{file: file, targets: []*candidateTarget{{Name: "disk"}}}, secrets: make(map[string]bool)}
	for _, value := range []string{"old", "new"} {
		if _, err := p.importSettings(t.Context(), []byte(`{"secrets": {"typed": "`+value+`", "saved": "`+value+`"}}`)); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"typed": "typed\n", "saved": "new\n"} {
		if got, err := os.ReadFile(filepath.Join(filepath.Dir(file), "secrets", name)); err != nil || string(got) != want {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

// The target that a recovery uses keeps its object lock, and the S3 gateway keeps its target.
func TestImportTargets(t *testing.T) {
	p := &planner{Search: &Search{file: filepath.Join(t.TempDir(), "coffer.toml"), targets: []*candidateTarget{{URL: "https://h/b"}}}}
	plan, err := p.importSettings(t.Context(), []byte(`{"settings": "s3.listen = ':1'\ntarget = [{name = 'disk', path = '/d'}, `+
		`{name = 'b', url = 'https://h/b', storage_class = 'COLD', lock = {mode = 'compliance', days = 30}}]"}`))
	testfiles.Must(t, err)
	if cfg := plan.settings; cfg.Targets[0].Lock.Days != 30 || cfg.Targets[0].StorageClass != "COLD" || cfg.S3.Target != "disk" {
		t.Errorf("got %+v", cfg)
	}
}

func TestAccessKeyAtAbsolutePath(t *testing.T) {
	target := &config.Target{AccessKeyFile: filepath.Join(t.TempDir(), "key")}
	if err := os.WriteFile(target.AccessKeyFile, []byte("key"), 0o600); err != nil {
		t.Fatal(err)
	}
	p := &planner{Search: &Search{file: filepath.Join(t.TempDir(), "coffer.toml")}}
	if !p.hasAccessKeys(*target) {
		t.Error("the access key was not found")
	}
}

// After a theft, the settings in a backup may be forged, so nothing in them may run a command.
func TestImportedCommandsAfterTheft(t *testing.T) {
	const saved = `{"settings": "target = [{name = 'drive', url = 'rclone::sftp,ssh=evil:'}]\n` +
		`folder = [{path = '/a', before = 'evil'}, {path = '/b', before = 'evil', unapproved = true}]"}`
	for _, stolenAt := range []time.Time{{}, time.Now()} {
		p := &planner{Search: &Search{file: filepath.Join(t.TempDir(), "coffer.toml"), StolenAt: stolenAt}}
		p.targets = []*candidateTarget{{Name: "disk", Path: "/disk"}}
		plan, err := p.importSettings(t.Context(), []byte(saved))
		testfiles.Must(t, err)

		stolen := !stolenAt.IsZero()
		dropped := len(plan.settings.Targets) == 1 && len(plan.Gaps) == 1
		if dropped != stolen || plan.settings.Folders[0].Unapproved != stolen || !plan.settings.Folders[1].Unapproved {
			t.Errorf("stolen %t: got %+v and %+v", stolen, plan.settings.Targets, plan.settings.Folders)
		}
	}
}

// A folder or target that the recovery has to drop may hold files, so it is reported. A read-only session leaves no secret.
func TestDroppedSettingsAreGaps(t *testing.T) {
	for _, settings := range []string{
		"target = [{name = 'tape', url = 'tape://1'}]",
		"target = [{name = 'b', url = 'https://h/b', access_key_file = 'lost', secret_key_file = 'lost'}]",
		"folder = [{name = 'mailbox'}]",
	} {
		dir := t.TempDir()
		p := &planner{Search: &Search{file: filepath.Join(dir, "coffer.toml")}, prompter: Answers{}, readOnly: true, secrets: make(map[string]bool)}
		p.targets = []*candidateTarget{{Name: "disk", Path: "/disk"}}
		plan, err := p.importSettings(t.Context(), []byte(`{"secrets": {"webhook": "secret"}, "settings": "`+settings+`"}`))
		testfiles.Must(t, err)

		if len(plan.settings.Targets) != 1 || len(plan.settings.Folders) > 0 || len(plan.Gaps) != 1 {
			t.Errorf("%s: got %+v and %+v, with the gaps %v", settings, plan.settings.Targets, plan.settings.Folders, plan.Gaps)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("the session has written %v: %v", left, err)
		}
	}
}

// A target that cannot be read may have newer backups, unless it is empty or evidently someone else's.
func TestWhichFailedTargetsAreGaps(t *testing.T) {
	now := time.Now()
	last := &snapshot.Snapshot{Host: "laptop", Time: now}
	m := &machine.Machine{Ring: keyring.InMemory(keyring.Profile{Created: now.Add(-2 * time.Hour)})}
	const neighbour, elsewhere = "https://h/b/coffer-2", "https://other/b"
	for _, c := range []struct {
		name, url, host string
		err             error
		keyAge          time.Duration
		gaps            int
	}{
		{"offline", neighbour, "", upstream.ErrUnavailable, 0, 1},
		{"empty", elsewhere, "", keyring.ErrNotSetUp, 0, 0},
		{"a neighbour's folder", neighbour, "", fs.ErrPermission, 0, 0},
		{"a closed folder elsewhere", elsewhere, "", fs.ErrPermission, 0, 1},
		{"a namesake's key", neighbour, "laptop", seal.ErrKey, time.Hour, 0},
		{"a second setup", neighbour, "laptop", seal.ErrKey, -time.Hour, 1},
		{"a newer key elsewhere", elsewhere, "laptop", seal.ErrKey, time.Hour, 1},
		{"another machine's key", elsewhere, "desktop", seal.ErrKey, time.Hour, 0},
	} {
		failed := &candidateTarget{URL: c.url, err: c.err}
		failed.profile = keyring.Profile{Host: c.host, Created: now.Add(-c.keyAge)}
		s := &Search{failed: []*candidateTarget{failed}}
		s.targets = []*candidateTarget{{URL: "https://h/b"}}
		if gaps := s.targetGaps(&Plan{Machine: m, last: last}); len(gaps) != c.gaps {
			t.Errorf("%s: the gaps are %v", c.name, gaps)
		}
	}
}

// A bucket that could not be asked for its versioning must not show what the attacker has left if it answers later.
func TestUnknownBucketIsReadAsOfTheft(t *testing.T) {
	p := &planner{Search: &Search{StolenAt: time.Now()}}
	bucket := config.Target{URL: "https://h/b", AccessKeyFile: "missing", SecretKeyFile: "missing"}
	u := &config.Settings{Targets: []config.Target{bucket, {Path: t.TempDir()}}}
	p.setBucketsAsOf(t.Context(), u)
	if !u.Targets[0].AsOf.Equal(p.StolenAt) || !u.Targets[1].AsOf.IsZero() {
		t.Errorf("got %+v", u.Targets)
	}
}
