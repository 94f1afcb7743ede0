package setup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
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
	r := &Recovery{file: file, targets: []*candidateTarget{{Target: config.Target{Name: "disk"}}}, secrets: make(map[string]bool)}
	for _, value := range []string{"old", "new"} {
		if _, err := r.importSettings([]byte(`{"secrets": {"typed": "` + value + `", "saved": "` + value + `"}}`)); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"typed": "typed\n", "saved": "new\n"} {
		if got, err := os.ReadFile(filepath.Join(filepath.Dir(file), "secrets", name)); err != nil || string(got) != want {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

// The target that a recovery uses keeps its object lock, and the S3 endpoint keeps its target.
func TestImportTargets(t *testing.T) {
	r := &Recovery{file: filepath.Join(t.TempDir(), "coffer.toml"), targets: []*candidateTarget{{Target: config.Target{URL: "https://h/b"}}}}
	u, err := r.importSettings([]byte(`{"settings": "s3.listen = ':1'\ntarget = [{name = 'disk', path = '/d'}, ` +
		`{name = 'b', url = 'https://h/b', storage_class = 'COLD', lock = {mode = 'compliance', days = 30}}]"}`))
	if err != nil || u.Targets[0].Lock.Days != 30 || u.Targets[0].StorageClass != "COLD" || u.S3.Target != "disk" {
		t.Errorf("got %+v, %v", u, err)
	}
}

// If the state folder cannot be read, for example because it belongs to root, the error says so.
func TestUnreadableState(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "state/backup.key"), 0o700); err != nil { // also root cannot read a folder as a file
		t.Fatal(err)
	}
	settings := &config.Settings{StateDir: filepath.Join(dir, "state"), Targets: []config.Target{{Name: "disk", Path: filepath.Join(dir, "disk")}}}
	if _, err := Create(t.Context(), filepath.Join(dir, "coffer.toml"), settings, seal.NewKey()); !errors.Is(err, syscall.EISDIR) {
		t.Errorf("got %v", err)
	}
}

// A second setup must not replace the settings that lead to the backups.
func TestCreateKeepsSettings(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	settings := &config.Settings{StateDir: t.TempDir(), Targets: []config.Target{{Name: "disk", Path: t.TempDir()}}}
	if _, err := Create(t.Context(), file, settings, seal.NewKey()); !errors.Is(err, ErrSetUp) {
		t.Errorf("got %v, want %v", err, ErrSetUp)
	}
}

func TestAccessKeyAtAbsolutePath(t *testing.T) {
	target := &config.Target{AccessKeyFile: filepath.Join(t.TempDir(), "key")}
	if err := os.WriteFile(target.AccessKeyFile, []byte("key"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := &Recovery{file: filepath.Join(t.TempDir(), "coffer.toml")}
	if !r.hasAccessKeys(*target) {
		t.Error("the access key was not found")
	}
}

// After a theft, the settings in a backup may be forged, so nothing in them may run a command.
func TestImportedCommandsAfterTheft(t *testing.T) {
	const saved = `{"settings": "target = [{name = 'drive', url = 'rclone::sftp,ssh=evil:'}]\n` +
		`folder = [{path = '/a', before = 'evil'}, {path = '/b', before = 'evil', unapproved = true}]"}`
	for _, stolenAt := range []time.Time{{}, time.Now()} {
		r := &Recovery{file: filepath.Join(t.TempDir(), "coffer.toml"), stolenAt: stolenAt}
		r.targets = []*candidateTarget{{Target: config.Target{Name: "disk", Path: "/disk"}}}
		u, err := r.importSettings([]byte(saved))
		testfiles.Must(t, err)

		stolen := !stolenAt.IsZero()
		dropped := len(u.Targets) == 1 && len(r.Gaps) == 1
		if dropped != stolen || u.Folders[0].Unapproved != stolen || !u.Folders[1].Unapproved {
			t.Errorf("stolen %t: got %+v and %+v", stolen, u.Targets, u.Folders)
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
		r := &Recovery{file: filepath.Join(dir, "coffer.toml"), readOnly: true, secrets: make(map[string]bool)}
		r.targets = []*candidateTarget{{Target: config.Target{Name: "disk", Path: "/disk"}}}
		r.SupplyAccessKey = func(*config.Target) (bool, error) { return false, nil }
		u, err := r.importSettings([]byte(`{"secrets": {"webhook": "secret"}, "settings": "` + settings + `"}`))
		testfiles.Must(t, err)

		if len(u.Targets) != 1 || len(u.Folders) > 0 || len(r.Gaps) != 1 {
			t.Errorf("%s: got %+v and %+v, with the gaps %v", settings, u.Targets, u.Folders, r.Gaps)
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
		failed := &candidateTarget{Target: config.Target{URL: c.url}, err: c.err}
		failed.profile = keyring.Profile{Host: c.host, Created: now.Add(-c.keyAge)}
		r := &Recovery{failed: []*candidateTarget{failed}}
		r.targets = []*candidateTarget{{Target: config.Target{URL: "https://h/b"}}}
		if gaps := r.targetGaps(m, last); len(gaps) != c.gaps {
			t.Errorf("%s: the gaps are %v", c.name, gaps)
		}
	}
}

// A bucket that could not be asked for its versioning must not show what the attacker has left if it answers later.
func TestUnknownBucketIsReadAsOfTheft(t *testing.T) {
	r := &Recovery{stolenAt: time.Now()}
	bucket := config.Target{URL: "https://h/b", AccessKeyFile: "missing", SecretKeyFile: "missing"}
	u := &config.Settings{Targets: []config.Target{bucket, {Path: t.TempDir()}}}
	r.setBucketsAsOf(t.Context(), u)
	if !u.Targets[0].AsOf.Equal(r.stolenAt) || !u.Targets[1].AsOf.IsZero() {
		t.Errorf("got %+v", u.Targets)
	}
}
