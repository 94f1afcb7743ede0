package keyring

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/seal"
	"coffer/test/testtrace"
)

// An interrupted setup continues with the same key, and never overwrites another one.
func TestInit(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "state", "coffer")
	k, err := FirstKey(dir)
	must(t, err)
	if _, err := Load(dir); !errors.Is(err, ErrNotSetUp) {
		t.Errorf("before: got %v", err)
	}
	for range 2 {
		if again, err := FirstKey(dir); err != nil || !again.Equal(k) {
			t.Errorf("the second setup has another key: %v", err)
		}
		must(t, At(dir).Init(testProfile(t, k), k))
	}
	if other := seal.NewKey(); At(dir).Init(testProfile(t, other), other) == nil {
		t.Error("another key has replaced the first")
	}
	if r, err := Load(dir); err != nil || !r.Key().Equal(k) || r.State().Retiring() {
		t.Errorf("Load returned another key: %v", err)
	}
}

// The key of an abandoned recovery may be the last copy. So it stays in the file, but nothing uses it.
func TestAbandonedRecovery(t *testing.T) {
	dir := t.TempDir()
	r := At(dir)
	recovered := []seal.Key{seal.NewKey(), seal.NewKey()}
	for _, k := range recovered {
		must(t, r.StartRecovery(testProfile(t, k), k))
	}

	first, err := FirstKey(dir)
	must(t, err)
	must(t, r.Init(testProfile(t, first), first))
	next, err := r.Next()
	must(t, err)
	must(t, r.UseNext(next, "h"))

	raw, err := os.ReadFile(filepath.Join(dir, keyFile))
	must(t, err)
	for i, k := range recovered {
		lines := Paper(k)
		if !strings.Contains(string(raw), strings.Join(lines[:], " ")) {
			t.Errorf("the key of recovery %d is lost", i+1)
		}
		if slices.ContainsFunc(r.State().All(), k.Equal) {
			t.Errorf("the machine uses the key of recovery %d", i+1)
		}
	}
}

// Once a recovery has finished, backups depend on its keys, so no later setup may drop them.
func TestFinishedRecoveryKeepsKeys(t *testing.T) {
	r, k, older, other := At(t.TempDir()), testKey(t), seal.NewKey(), seal.NewKey()
	must(t, r.StartRecovery(testProfile(t, k), k, older))
	must(t, r.FinishRecovery())
	if r.Init(testProfile(t, other), other) == nil {
		t.Fatal("another key has replaced the recovered one")
	}
	must(t, r.Init(testProfile(t, k), k))
	if !slices.ContainsFunc(r.State().Own, older.Equal) {
		t.Error("the older key is lost")
	}
}

// Someone may have seen a key that was offered long ago. But a vault may already hold the first key of a machine.
func TestUnusedKeyExpires(t *testing.T) {
	for r, expires := range map[*Ring]bool{At(t.TempDir()): false, newRing(t, testKey(t)): true} {
		offered, err := r.Next()
		must(t, err)
		must(t, r.change(func(s *State) error {
			s.NextCreated = time.Now().Add(-25 * time.Hour)
			return nil
		}))
		if again, err := r.Next(); err != nil || again.Equal(offered) == expires {
			t.Errorf("the key should expire: %t; %v", expires, err)
		}
	}
}

// A key that was offered before an import must not open the imported keys. A later key keeps them all.
func TestUseNextAfterImport(t *testing.T) {
	r, foreign := newRing(t, testKey(t)), seal.NewKey()
	offered, err := r.Next()
	must(t, err)
	must(t, r.Import(testProfile(t, foreign), []seal.Key{foreign}))
	if r.UseNext(offered, "h") == nil {
		t.Fatal("the key from before the import is accepted")
	}

	replaceKey(t, r)
	if !slices.ContainsFunc(r.State().All(), foreign.Equal) {
		t.Error("the imported key is lost")
	}
}

// Two replacements at the same time get the same key. The slower one must not say that its paper opens nothing.
func TestUseNextTwice(t *testing.T) {
	r, k := At(t.TempDir()), testKey(t)
	must(t, r.Init(testProfile(t, k), k))
	next, err := r.Next()
	must(t, errors.Join(err, r.UseNext(next, "h", Method{Kind: MethodPassword}), r.UseNext(next, "h", Method{Kind: MethodPaper})))
	if s := r.State(); len(s.Own) != 2 || !s.Profile.Has(MethodPassword) || !s.Profile.Has(MethodPaper) {
		t.Errorf("%d keys, %+v", len(s.Own), s.Profile)
	}
}

// An attacker may know an imported key, so only a successor of the current key may encrypt new backups.
func TestImportOnlySuccessorBecomesCurrent(t *testing.T) {
	r, ours := At(t.TempDir()), testKey(t)
	must(t, r.Init(testProfile(t, ours), ours))

	foreign := seal.NewKey()
	must(t, r.Import(testProfile(t, foreign), []seal.Key{foreign, seal.NewKey()}))
	if !r.Key().Equal(ours) {
		t.Fatal("the successor of an unrelated key has replaced the current key")
	}

	successor := seal.NewKey()
	must(t, r.Import(testProfile(t, successor), []seal.Key{successor, ours}))
	if !r.Key().Equal(successor) {
		t.Error("the successor of the current key has not replaced it")
	}
}

// A bad file is refused and never overwritten, but a running service keeps its key.
func TestLoadRefuses(t *testing.T) {
	k := testKey(t)
	line := Paper(k)[1]
	for _, tt := range []struct {
		old, new string
		mode     os.FileMode
		say      string
	}{
		{"", "", 0o640, "lets others read"},
		{line, line[1:], 0o600, "is damaged"},
		{line, `"` + line, 0o600, "is damaged"},
		{MethodPaper, MethodHeirs, 0o600, "is damaged"},
	} {
		dir := t.TempDir()
		running := At(dir)
		must(t, running.Init(testProfile(t, k), k))
		running.State()
		raw, err := os.ReadFile(running.file)
		must(t, errors.Join(err, os.WriteFile(running.file, []byte(strings.Replace(string(raw), tt.old, tt.new, 1)), 0), os.Chmod(running.file, tt.mode)))
		if _, err = Load(dir); err == nil || !strings.Contains(err.Error(), tt.say) || strings.Contains(err.Error(), line[5:]) {
			t.Errorf("%+v: got %v", tt, err)
		}
		if _, err := running.Next(); err == nil || !running.Key().Equal(k) {
			t.Errorf("%+v: the file was overwritten, or the key is lost", tt)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testKey is the same key with each call.
func testKey(t testing.TB) seal.Key {
	t.Helper()
	raw := make([]byte, seal.KeySize)
	for i := range raw {
		raw[i] = byte(i * 17)
	}
	k, err := seal.KeyFromBytes(raw)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// Commands that run at the same time must not overwrite each other's keys.
func TestConcurrentImportsKeepAllKeys(t *testing.T) {
	const commands = 8
	dir := filepath.Dir(newRing(t, testKey(t)).file)
	var wg sync.WaitGroup
	for range commands {
		wg.Go(func() {
			if err := At(dir).Import(Profile{}, []seal.Key{seal.NewKey()}); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if got := len(At(dir).State().ReadOnly); got != commands {
		t.Errorf("%d of %d keys are left", got, commands)
	}
}

func TestForget(t *testing.T) {
	dir, key := t.TempDir(), seal.NewKey()
	p := testProfile(t, key)
	if err := At(dir).Init(p, key); err != nil {
		t.Fatal(err)
	}
	// A killed write leaves a part of the key in a temporary file.
	if err := os.WriteFile(filepath.Join(dir, "."+keyFile+".tmp123"), []byte(PaperText(key)), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := At(dir).Forget(); err != nil {
			t.Error(err)
		}
		if all, err := os.ReadDir(dir); err != nil || len(all) != 1 || all[0].Name() != "keys.lock" {
			t.Errorf("left: %v, %v", all, err)
		}
	}
}

// Backups and the vault may depend on a key as soon as it has been handed out.
func TestKeyIsDurable(t *testing.T) {
	if !testtrace.Enter(t) {
		return
	}
	top := t.TempDir()
	dir := filepath.Join(top, "state")
	trace := testtrace.Record(t, func() error {
		_, err := FirstKey(dir)
		return err
	})
	trace.Want("mkdir "+dir, "sync "+top, "sync "+dir+"/*", "rename "+dir+"/* "+At(dir).file, "sync "+dir)
}

// A sync may finish after the key was replaced. What it has learned about the old key must not describe the new one.
func TestLateUpdateIsDropped(t *testing.T) {
	old := testKey(t)
	r := newRing(t, old)
	replaceKey(t, r)
	must(t, r.update(old, func(s *State) { s.Profile = s.Profile.With(Method{Kind: MethodPaper}) }))
	if _, err := Load(filepath.Dir(r.file)); err != nil || r.Profile().Has(MethodPaper) {
		t.Errorf("the new key seems to be on paper, or the file is unusable: %v", err)
	}
}

// Someone may have seen a key that was dropped, and a key that is only in memory would be lost.
func TestUnusableKeysAreRefused(t *testing.T) {
	k := testKey(t)
	r := newRing(t, k)
	dropped, err := r.Next()
	must(t, errors.Join(err, r.DropNext()))
	if r.UseNext(dropped, "h") == nil {
		t.Error("a dropped key is accepted")
	}
	if _, err := InMemory(testProfile(t, k), k).Next(); err == nil {
		t.Error("a ring without a file offers a new key")
	}
}
