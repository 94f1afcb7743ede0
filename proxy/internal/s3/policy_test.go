package s3

import (
	"encoding/base64"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"
)

func TestPolicyConditions(t *testing.T) {
	policy, err := ParsePolicy(base64.StdEncoding.EncodeToString([]byte(`{"expiration": "2030-01-01T00:00:00Z", "conditions": [
		{"bucket": "photos"}, ["starts-with", "$key", "anna/"], ["starts-with", "$Content-Type", "image/"],
		["content-length-range", 1, "100"], ["content-length-range", 0, 200]]}`)))
	if err != nil || policy.MinSize != 1 || policy.MaxSize != 100 {
		t.Fatalf("got %+v, %v", policy, err)
	}

	valid := map[string]string{"bucket": "photos", "key": "anna/cat", "content-type": "image/png", "policy": "…"}
	for _, c := range []struct {
		field, value string
		want         error
	}{
		{"x-ignore-note", "anything", nil},
		{"content-type", "image/png, image/gif", nil},
		{"content-type", "image/png, text/html", ErrAccessDenied},
		{"bucket", "photos2", ErrAccessDenied},
		{"key", "ben/cat", ErrAccessDenied},
		{"acl", "private", ErrAccessDenied},
	} {
		fields := maps.Clone(valid)
		fields[c.field] = c.value
		if err := policy.Check(fields, policy.expiration); !errors.Is(err, c.want) {
			t.Errorf("%s=%s: got %v, want %v", c.field, c.value, err, c.want)
		}
	}
	if err := policy.Check(valid, policy.expiration.Add(time.Second)); !errors.Is(err, ErrAccessDenied) {
		t.Errorf("after the expiration: %v", err)
	}
}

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

// Ignoring a condition would allow more than the signer intended.
func TestMalformedConditionIsRefused(t *testing.T) {
	for _, condition := range []string{
		`["ends-with", "$key", "a"]`, `["eq", "$key"]`, `["eq", "key", "a"]`, `["starts-with", "$key", 1]`,
		`{"key": "a", "bucket": "b"}`, `["content-length-range", -1, 9]`, `["content-length-range", 1, "9k"]`,
	} {
		document := `{"expiration": "2030-01-01T00:00:00Z", "conditions": [` + condition + `]}`
		if _, err := ParsePolicy(base64.StdEncoding.EncodeToString([]byte(document))); err == nil {
			t.Errorf("%s is accepted", condition)
		}
	}
}
