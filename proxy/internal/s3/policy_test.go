package s3

import (
	"encoding/base64"
	"slices"
	"testing"
)

// FuzzPolicy checks that no policy causes a panic, or allows a field that it does not name.
func FuzzPolicy(f *testing.F) {
	f.Add(`{"expiration": "2030-01-01T00:00:00Z", "conditions": [["starts-with", "$x", ""], {"a": ""}]}`)
	f.Add(`{"expiration": "2030-01-01T00:00:00Z", "conditions": [["content-length-range", 1, "10"]]}`)
	f.Fuzz(func(t *testing.T, document string) {
		policy, err := ParsePolicy(base64.StdEncoding.EncodeToString([]byte(document)))
		if err != nil {
			return
		}

		named := slices.ContainsFunc(policy.conditions, func(c policyCondition) bool { return c.field == "acl" })
		if policy.Check(map[string]string{"acl": "private"}, policy.expiration) == nil && !named {
			t.Errorf("%q allows a field that it does not name", document)
		}
	})
}
