package s3keys

import (
	"maps"
	"testing"

	"coffer/test/testfiles"
	"coffer/test/testvector"
)

// The access keys in the vectors of proxy/FORMAT.md must stay readable.
func TestVectors(t *testing.T) {
	stored := &Stored{target: newComputer(t).target}
	var want map[string]string
	stored.keys, want = testvector.Endpoint(t, "../../proxy/testdata/vectors4.json", stored.target.Backend())
	_, err := stored.read(t.Context())
	testfiles.Must(t, err)

	secrets := make(map[string]string)
	for _, digest := range stored.Keys.valid() {
		r := stored.Keys[digest]
		secrets[r.ID] = string(r.Secret)
	}
	if !maps.Equal(secrets, want) || !stored.Keys.WasRemoved("revoked") {
		t.Errorf("the keys are %+v", stored.Keys)
	}
	edited := stored.Keys[DigestOf("edited", want["edited"])]
	if !edited.equal(Permissions{Buckets: []string{"bucket", "logs-*"}, Rights: "read"}) {
		t.Errorf("the edited key has %+v", edited.Permissions)
	}
}
