package keyring

import (
	"errors"
	"slices"
	"testing"

	"coffer/seal"
	"coffer/test/testvault"
	"coffer/vault/client"
)

func init() { testvault.UseCheapHashes() }

// TestMetadata lets an old machine add a target. It keeps the better access keys of another machine.
func TestMetadata(t *testing.T) {
	c := testvault.New(t, 1).Laptops[0]
	bucket, disk := MetadataTarget{Name: "bucket", URL: "https://s3.example.org/anna", AccessKey: "A", SecretKey: "S"}, MetadataTarget{Name: "Backup", Disk: "1234"}
	worse := bucket
	worse.SecretKey = "from an old machine"
	never := func(MetadataTarget) bool { return false }
	err := errors.Join(UpdateMetadata(t.Context(), c, nil, []MetadataTarget{bucket}, never), UpdateMetadata(t.Context(), c, nil, []MetadataTarget{worse, disk}, never))
	err = errors.Join(err, c.UpdateMetadata(t.Context(), func(metadata []byte) ([]byte, error) {
		all, err := ParseMetadata(metadata)
		if !slices.Equal(all.Targets, []MetadataTarget{bucket, disk}) {
			t.Errorf("the metadata has %+v", all)
		}
		return metadata, err
	}))
	if err != nil {
		t.Error(err)
	}
}

// A machine removes only its own former targets, and a recovery gets its older keys.
func TestMetadataForRecovery(t *testing.T) {
	c, older := testvault.New(t, 1).Laptops[0], seal.NewKey()
	c.Keys = append(c.Keys, older.Bytes())
	all := []MetadataTarget{{Disk: "of another machine"}, {Disk: "current"}, {Disk: "former"}}
	must(t, UpdateMetadata(t.Context(), c, nil, all, nil))
	must(t, UpdateMetadata(t.Context(), c, all[1:], all[1:2], nil))

	must(t, c.UpdateMetadata(t.Context(), func(metadata []byte) ([]byte, error) {
		got, err := ParseMetadata(metadata)
		keys := RecoveredKeys(&client.RecoveryResult{Key: c.Keys[0], Metadata: metadata})
		if !slices.Equal(got.Targets, all[:2]) || len(keys) != 2 || !keys[1].Equal(older) {
			t.Errorf("got %+v and %d keys", got.Targets, len(keys))
		}
		return metadata, err
	}))
}

func TestMetadataKeepsUnknown(t *testing.T) {
	c := testvault.New(t, 1).Laptops[0]
	must(t, c.UpdateMetadata(t.Context(), func([]byte) ([]byte, error) {
		return []byte(`{"later": 1, "targets": [{"name": "old", "disk": "1234", "token": 2}]}`), nil
	}))

	always := func(MetadataTarget) bool { return true }
	must(t, UpdateMetadata(t.Context(), c, nil, []MetadataTarget{{Name: "renamed", Disk: "1234"}}, always))
	must(t, c.UpdateMetadata(t.Context(), func(metadata []byte) ([]byte, error) {
		wantJSON(t, metadata, `"later":1`, `"token":2`, "renamed")
		return metadata, nil
	}))
}

// Metadata that this version cannot read may list another machine's targets and keys.
func TestUnreadableMetadataIsKept(t *testing.T) {
	c := testvault.New(t, 1).Laptops[0]
	must(t, c.UpdateMetadata(t.Context(), func([]byte) ([]byte, error) { return []byte(`{"targets": 1}`), nil }))
	if UpdateMetadata(t.Context(), c, nil, []MetadataTarget{{Disk: "1234"}}, nil) == nil {
		t.Error("the metadata is overwritten")
	}
}
