package s3keys

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/test/backendtest"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// computer is a machine whose gateway is on.
type computer struct {
	t *testing.T
	*machine.Machine
	target *machine.Target
	keys   *seal.Keys
}

func newComputer(t *testing.T) *computer {
	dir := t.TempDir()
	settings := &config.Settings{
		StateDir: filepath.Join(dir, "state"), CacheDir: filepath.Join(dir, "cache"),
		Targets: []config.Target{{Name: "disk", Path: filepath.Join(dir, "disk")}}, S3: config.S3{Listen: config.DefaultS3Listen},
	}
	file := filepath.Join(dir, "coffer.toml")
	_, err := setup.Create(t.Context(), file, settings, seal.NewKey(), keyring.Method{Kind: keyring.MethodPaper})
	testfiles.Must(t, err)
	m, err := machine.Open(file, machine.Options{})
	testfiles.Must(t, err)

	c := &computer{t: t, Machine: m, target: m.Targets()[0]}
	c.keys = c.target.BackupKeys().ForRepository(c.target.BackupKeys().NewestRepository())
	return c
}

// configure replaces the keys in the settings, each of which is given as "ID:SECRET:RIGHTS".
func (c *computer) configure(keys string) {
	var all []config.S3Key
	for key := range strings.FieldsSeq(keys) {
		fields := strings.Split(key, ":")
		all = append(all, config.S3Key{AccessKey: fields[0], SecretFile: SecretFile(fields[0]), Rights: fields[2]})
		testfiles.Must(c.t, machine.SaveSecret(c.File, SecretFile(fields[0]), "secret-no-"+fields[1]))
	}
	testfiles.Must(c.t, config.Edit(c.File, func(s *config.Settings) { s.S3.Keys = all }))
}

// recoverWith replaces the computer with one whose settings come from a backup.
func (c *computer) recoverWith(keys string) {
	testfiles.Must(c.t, os.RemoveAll(stateFile(c.Settings.StateDir).Path))
	c.configure(keys)
	testfiles.Must(c.t, Inherit(c.File, c.Settings.StateDir))
}

func (c *computer) sync() {
	stored, err := Fetch(c.t.Context(), c.target, c.keys)
	testfiles.Must(c.t, err)
	list, _, err := Merge(c.Machine, stored)
	testfiles.Must(c.t, err)
	testfiles.Must(c.t, stored.Replace(c.t.Context(), list))
}

// describe returns the keys of the settings as for configure. A revoked one has the rights "refused".
func (c *computer) describe() string {
	state, err := Observe(c.Machine)
	testfiles.Must(c.t, err)
	settings, err := config.Load(c.File)
	testfiles.Must(c.t, err)

	var keys []string
	for _, k := range settings.S3.Keys {
		secret, err := ReadSecret(k)
		testfiles.Must(c.t, err)
		if state.Keys[DigestOf(k.AccessKey, secret)].IsRevoked() {
			k.Rights = "refused"
		}
		keys = append(keys, fmt.Sprintf("%s:%s:%s", k.AccessKey, strings.TrimPrefix(secret, "secret-no-"), k.Rights))
	}
	slices.Sort(keys)
	return strings.Join(keys, " ")
}

func (c *computer) files() []string {
	return backendtest.List(c.t, c.target.Backend(), prefixOf(c.keys.RepositoryID()), "")
}

func TestHistories(t *testing.T) {
	for _, test := range []struct {
		name  string
		steps []string // "set" and "recover" take keys; "set" is followed by a synchronization, unlike "edit"
		want  string
	}{
		{"rotation", []string{"set old:1:write", "set new:2:write", "recover old:1:write"}, "new:2:write"},
		{"new secret", []string{"set app:1:write", "set app:2:write", "recover app:1:write"}, "app:2:write"},
		{"fewer rights", []string{"set app:1:write", "set app:1:read", "recover app:1:write"}, "app:1:read"},
		{"no backup", []string{"set app:1:read", "recover"}, "app:1:read"},
		{"no list yet", []string{"recover app:1:write"}, "app:1:write"},
		{"removed before the first list", []string{"set new:2:write", "recover old:1:write"}, "new:2:write old:1:refused"},
		{"old settings file", []string{"set app:1:write", "set", "edit app:1:write"}, "app:1:refused"},
		{"old secret", []string{"set app:1:write", "edit app:2:write", "edit app:1:write"}, "app:1:refused"},
		{"same name again", []string{"set app:1:write", "set", "set app:2:write", "recover app:1:write"}, "app:2:write"},
		{"container with a new secret", []string{"set app:1:write", "set app:2:write", "recover app:1:write", "edit app:3:write"}, "app:3:write"},
		{"removed before the takeover", []string{"set app:1:write", "set app:1:read", "recover app:1:write", "edit"}, ""},
		{"edited before the takeover", []string{"set app:1:write", "set", "recover app:1:write", "edit app:1:read"}, ""},
		{"added before the takeover", []string{"set app:1:write", "recover", "edit new:2:read"}, "app:1:write new:2:read"},
		{"restored", []string{"set app:1:write", "set", "set app:1:write", "restore app", "recover"}, "app:1:write"},
		{"revoked again", []string{"set app:1:write", "set", "set app:1:write", "restore app", "set", "recover app:1:write"}, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := newComputer(t)
			for _, step := range test.steps {
				switch verb, keys, _ := strings.Cut(step, " "); verb {
				case "set":
					c.configure(keys)
					c.sync()
				case "edit":
					c.configure(keys)
					c.describe()
				case "recover":
					c.recoverWith(keys)
				case "restore":
					testfiles.Must(t, Restore(c.Machine, keys))
					c.sync()
				}
			}

			c.sync()
			if got := c.describe(); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
			if state, err := Observe(c.Machine); err != nil || state.HasChanges() || len(c.files()) != 1 {
				t.Errorf("the target has %q, and the state is %+v, %v", c.files(), state, err)
			}
		})
	}
}

// Neither a late write, nor a rollback of the target, nor a damaged file revives a key.
func TestUnreliableTarget(t *testing.T) {
	c := newComputer(t)
	backend := c.target.Backend()
	c.configure("old:1:write")
	c.sync()
	first := c.files()[0]
	sealed, _ := backendtest.Get(t, backend, first, 0, -1)
	c.configure("new:2:write")
	c.sync()

	for _, rollback := range []bool{true, false} {
		if rollback {
			testfiles.Must(t, Erase(t.Context(), c.target, c.keys.RepositoryID()))
		} else {
			c.recoverWith("old:1:write")
		}
		backendtest.Put(t, backend, first, sealed, upstream.PutOptions{})
		backendtest.Put(t, backend, first+"0", sealed, upstream.PutOptions{}) // does not open under this name

		c.sync()
		if got := c.describe(); got != "new:2:write" || len(c.files()) != 1 {
			t.Errorf("rollback: %t: the keys are %q, and the files %q", rollback, got, c.files())
		}
	}

	state, err := os.ReadFile(stateFile(c.Settings.StateDir).Path)
	if err != nil || bytes.Contains(state, []byte(`"secret"`)) {
		t.Errorf("the state is %s, %v", state, err)
	}
}

// A secret file that cannot be read for a while does not revoke its key.
func TestUnreadableSecret(t *testing.T) {
	c := newComputer(t)
	c.configure("app:1:write")
	c.sync()
	testfiles.Must(t, machine.SaveSecret(c.File, SecretFile("app"), ""))
	c.sync()

	c.recoverWith("")
	c.sync()
	if got := c.describe(); got != "app:1:write" {
		t.Errorf("got %q", got)
	}
}

// Whoever has a replaced backup key must neither learn a secret nor add a key of their own.
func TestReplacedBackupKey(t *testing.T) {
	c := newComputer(t)
	c.keys = seal.NewKey().Keys(seal.NewID())
	name := prefixOf(c.keys.RepositoryID()) + "0"
	forged := fmt.Sprintf(`{%q: {"id": "extra", "secret": "c2VjcmV0LW5vLTk=", "rights": "write", "changed": 1}}`, DigestOf("extra", "secret-no-9"))
	backendtest.Put(t, c.target.Backend(), name, c.keys.Seal(name, []byte(forged)), upstream.PutOptions{})

	c.recoverWith("app:1:write old:2:write")
	c.configure("app:1:write")
	c.sync()
	stored := &Stored{target: c.target, keys: c.keys}
	_, err := stored.read(t.Context())
	testfiles.Must(t, err)
	if got := c.describe(); got != "app:1:write" || len(stored.Keys) != 1 || !stored.Keys.WasRemoved("old") {
		t.Errorf("the keys are %q, and the target has %+v", got, stored.Keys)
	}
}
