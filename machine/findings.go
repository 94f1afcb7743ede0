package machine

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"coffer/backup"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/internal/secret"
	"coffer/keyring"
	"coffer/upstream"
)

const (
	maxSkew = 30 * time.Second // S3 refuses requests if the clocks differ by 15 minutes
	minRoom = 500 << 20        // bytes
)

// Finding is the result of one check of this machine.
type Finding struct {
	Check string `json:"check"` // the kind of check, for example "target"
	State string `json:"state"` // "ok", "warning" or "failed"
	Text  string `json:"text"`
	Fix   string `json:"fix,omitempty"` // the command that fixes it, or what to do
}

// findings collects the results of checks.
type findings struct {
	*Machine
	all []Finding
}

func (f *findings) ok(check, format string, args ...any) {
	f.all = append(f.all, Finding{check, "ok", fmt.Sprintf(format, args...), ""})
}

func (f *findings) warn(check, fix, format string, args ...any) {
	f.all = append(f.all, Finding{check, "warning", fmt.Sprintf(format, args...), fix})
}

func (f *findings) fail(check string, err error, fix string) {
	f.all = append(f.all, Finding{check, "failed", err.Error(), fix})
}

// Findings checks the key, the targets, the vault, the permissions of secret files, free space, and the encryption of
// swap. It writes and deletes one small object at each target. It does not use up a password try.
func (m *Machine) Findings(ctx context.Context) []Finding {
	f := &findings{Machine: m}
	f.ok("settings", "%s is valid", m.File)
	f.key()
	for _, t := range m.targets {
		f.target(ctx, t)
	}
	f.all = append(f.all, m.SameDisk()...)
	_, vault := m.CheckVault(ctx, 0)
	f.all = append(f.all, vault...)
	f.secrets()
	f.room()
	f.memory()
	return f.all
}

// testTimeout is how long a test of a target or a server may take. Tests change it.
var testTimeout = 30 * time.Second

func (f *findings) key() {
	if f.Locked() {
		f.fail("key", keyring.ErrLocked, "coffer recover")
		return
	}
	f.ok("key", "the key is on this machine")
	f.all = append(f.all, f.KeyFindings()...)
}

// Deleted returns a finding if somebody else has deleted backups of this machine at the target. It sends no request:
// each backup looks for this.
func (t *Target) Deleted() []Finding {
	var ids []string
	var noticed time.Time
	own, _ := t.m.Ring.All()
	for _, key := range own {
		if more, at := backup.Deleted(t.m.Settings.StateDir, key.Repository(t.state().ID).Store()); len(more) > 0 {
			ids, noticed = append(ids, more...), at
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return []Finding{{Check: "deleted", State: "failed",
		Text: fmt.Sprintf("somebody has deleted %s of this machine from %q (noticed %s)", human.Count(len(ids), "backup"), t.Name, human.When(noticed, time.Now())),
		Fix:  "If you did not: coffer forget --undo; then coffer key replace. If you did: coffer check --quick --accept"}}
}

func (f *findings) target(ctx context.Context, t *Target) {
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	var skew time.Duration
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		skew, err = testBucket(ctx, t.bucket)
	}()
	select {
	case <-done:
	case <-time.After(testTimeout + time.Second): // a network disk that hangs ignores ctx
		f.warn("target", "check its connection", "%q does not answer", t.Name)
		return
	}
	switch {
	case errors.Is(err, upstream.ErrUnavailable) && t.Kind() == "disk":
		f.warn("target", "plug it in: the backup starts by itself", "%q is not plugged in", t.Name)
	case errors.Is(err, upstream.ErrUnavailable) && t.Kind() == "folder":
		f.warn("target", cmp.Or(upstream.Hint(err), human.MissingFolder(t.Name, t.Path)), "the folder of %q is missing", t.Name)
	case err != nil:
		f.fail("target", fmt.Errorf("%s: %w", t.Name, err), "coffer target edit "+human.ShellWord(t.Name))
	case skew.Abs() > maxSkew:
		f.warn("target", "sudo timedatectl set-ntp true", "%s: the clocks differ by %v", t.Name, skew.Round(time.Second))
	default:
		f.ok("target", "%s: coffer can write, read and delete there", t.Name)
	}
}

// testBucket writes a small object, reads it back and deletes it. skew is how far the clock of the storage is ahead.
// S3 returns whole seconds, so a skew of a second means nothing.
func testBucket(ctx context.Context, b upstream.Bucket) (skew time.Duration, err error) {
	began := time.Now()
	name, body := "coffer-test/"+rand.Text(), []byte(rand.Text())
	if _, err := b.Put(ctx, name, bytes.NewReader(body), int64(len(body)), upstream.PutOptions{}); err != nil {
		return 0, fmt.Errorf("writing: %w", err)
	}
	written := began.Add(time.Since(began) / 2)
	content, info, err := b.Get(ctx, name, 0, -1)
	if err == nil {
		var got []byte
		got, err = io.ReadAll(io.LimitReader(content, int64(len(body))+1))
		err = errors.Join(err, content.Close())
		if err == nil && !bytes.Equal(got, body) {
			err = upstream.ErrDamaged
		}
		skew = info.ModTime.Sub(written)
	}
	if err != nil {
		err = fmt.Errorf("reading: %w", err)
	}
	if e := b.Delete(ctx, name); e != nil {
		err = errors.Join(err, fmt.Errorf("deleting: %w", e))
	}
	return skew, err
}

// secrets checks who may read the files that contain secrets.
func (f *findings) secrets() {
	u := f.Settings
	files := []string{f.File, u.StateDir, filepath.Join(u.StateDir, "backup.key"), filepath.Join(u.StateDir, "password.check")}
	for _, up := range u.Targets {
		files = append(files, up.AccessKeyFile, up.SecretKeyFile)
	}
	for _, k := range u.Gateway.Keys {
		files = append(files, k.SecretFile)
	}
	bad := 0
	for _, file := range files {
		if file == "" {
			continue
		}
		info, err := os.Stat(file)
		if errors.Is(err, fs.ErrNotExist) && filepath.Dir(file) == filepath.Clean(u.StateDir) {
			continue // not every machine has all of these files
		}
		mask, mode := fs.FileMode(0o077), "600"
		switch {
		case err != nil:
			bad++
			f.fail("secrets", err, "")
			continue
		case file == f.File:
			mask = 0o022 // others may read the settings, but not change where backups go
		case info.IsDir():
			mode = "700"
		}
		if secret.Exposed(info, mask) {
			bad++
			f.fail("secrets", fmt.Errorf("%s: mode %v gives others access", file, info.Mode().Perm()), "chmod "+mode+" "+human.ShellWord(file))
			continue
		}
	}
	if bad == 0 {
		f.ok("secrets", "only you can read the secret files")
	}
}

// room checks the free space for the state and the cache.
func (f *findings) room() {
	for _, dir := range []string{f.Settings.StateDir, f.Settings.CacheDir} {
		free, _, err := disk.Room(dir)
		if err != nil {
			continue // before the first backup, there is no cache
		}
		if free < minRoom {
			f.warn("room", "", "%s has %s left", dir, human.Size(free))
		}
	}
}
