package machine

import (
	"errors"
	"testing"

	"coffer/internal/config"
	"coffer/keyring"
	"coffer/test/testfiles"
	"coffer/vault/client"
)

// Metadata neither replaces access keys that work, nor writes elsewhere, nor runs a command.
func TestHostileMetadata(t *testing.T) {
	got, err := TargetsOfMetadata([]byte(`{"targets": [{"name": "typed", "access_key": "old"}, {"name": "../x", "path": "/x", "access_key": "x"},
		{"name": "a", "url": "rclone::sftp,ssh=evil:"}, {"name": "b", "url": "rclone:nas,ssh=evil:"}, {"name": "good", "url": "rclone:drive:a,b"}]}`), config.Target{Name: "typed"})
	if err != nil || len(got) != 1 || got[0].Name != "good" {
		t.Errorf("got %v: %v", got, err)
	}
}

// An attacker with the backup key must not get an access key that can, or perhaps can, destroy old versions.
func TestDangerousAccessKeysAreStripped(t *testing.T) {
	keys := &config.AccessKeys{Access: "access", Secret: "secret"}
	for name, bucket := range map[string]config.Target{
		"locked":  {URL: "https://s3.example.org/anna", Keys: keys, Lock: config.Lock{Mode: "governance", Days: 2}},
		"unknown": {URL: "https://s3.example.org/anna", AccessKeyFile: "missing", SecretKeyFile: "missing"},
	} {
		// The folder stands for an unversioned bucket with the same access key.
		m := &Machine{Settings: &config.Settings{Targets: []config.Target{bucket, {Path: t.TempDir()}}}}
		entry := keyring.MetadataTarget{AccessKey: keys.Access, SecretKey: keys.Secret}
		entries := []keyring.MetadataTarget{entry, entry}
		m.stripAccessKeys(t.Context(), entries)
		if want := (keyring.MetadataTarget{AskForKey: true}); entries[0] != want || entries[1] != want {
			t.Errorf("%s: got %+v", name, entries)
		}
	}
}

// A key that is being replaced may be stolen, so the vault is not told about new access keys.
func TestNoMetadataForRetiringKey(t *testing.T) {
	m := newTestTarget(t).Machine
	if err := m.SyncMetadata(t.Context()); !errors.Is(err, client.ErrNoVault) {
		t.Errorf("before: got %v", err)
	}
	_, err := m.Ring.Next()
	testfiles.Must(t, err)
	if err := m.SyncMetadata(t.Context()); err != nil {
		t.Errorf("the vault was used: %v", err)
	}
}

// A machine that has not been given a bucket's access key leaves the one in the vault alone.
func TestMissingAccessKeyReplacesNothing(t *testing.T) {
	const url = "https://s3.example.org/anna"
	m := &Machine{Settings: &config.Settings{Targets: []config.Target{{URL: url}}}}
	versioned, unversioned := m.stripAccessKeys(t.Context(), []keyring.MetadataTarget{{URL: url, AskForKey: true}})
	if versioned[url] || unversioned[url] {
		t.Errorf("the entry may be replaced: %v, %v", versioned, unversioned)
	}
}
