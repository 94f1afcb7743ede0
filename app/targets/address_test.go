package targets

import (
	"strings"
	"testing"
)

func TestResticAddressAsTarget(t *testing.T) {
	for typed, want := range map[string]string{
		"s3:s3.example.org/pail/anna": "https://s3.example.org/pail/anna",
		"s3:http://nas:9000/pail":     "http://nas:9000/pail",
		"sftp:anna@nas:/srv/backup":   "sftp://anna@nas/srv/backup",
		"sftp:nas:backup":             "sftp://nas/~/backup",
		"sftp://nas/backup":           "sftp://nas/backup",
	} {
		if got, err := parseTarget(typed); err != nil || got.URL != want {
			t.Errorf("%s: got %s, %v", typed, got.URL, err)
		}
	}
}

func TestBucketInHostHint(t *testing.T) {
	for typed, want := range map[string]string{
		"https://pail.s3.eu.example.org/anna": "https://s3.eu.example.org/pail/anna",
		"s3://pail/anna":                      "https://HOST/pail/anna",
		"https://s3.example.org/pail.s3.old":  "",
	} {
		if _, got, _ := strings.Cut(bucketInHostHint(typed).String(), ": "); got != want {
			t.Errorf("%s: got %q", typed, got)
		}
	}
}
