package keyring

import (
	"errors"
	"slices"
	"testing"

	"coffer/test/testvault"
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
