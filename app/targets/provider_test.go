package targets

import (
	"testing"
)

func TestProviderEndpoints(t *testing.T) {
	for _, p := range providers {
		if _, err := p.endpoint(p.example); err != nil {
			t.Errorf("%s rejects its example: %v", p.name, err)
		}
	}

	p := provider{host: "s3.*.example.org"}
	for typed, want := range map[string]string{
		"EU-1":                             "https://s3.eu-1.example.org",
		"s3.eu-1.example.org":              "https://s3.eu-1.example.org",
		"https://s3.eu-1.example.org/anna": "https://s3.eu-1.example.org",
		"":                                 "",
		"Europe (Frankfurt)":               "",
		"anna.s3.eu-1.example.org":         "https://s3.eu-1.example.org",
		"s3.id.eu.example.org":             "https://s3.id.eu.example.org",
		"s3.example.org":                   "",
		"s3.eu-1.other.test":               "",
		"other.test#":                      "",
		"anna@other.test:443":              "",
	} {
		if got, err := p.endpoint(typed); got != want || (err == nil) != (want != "") {
			t.Errorf("%q gives %q, %v; want %q", typed, got, err, want)
		}
	}
}
