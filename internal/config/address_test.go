package config

import (
	"strings"
	"testing"
)

func TestCheckNewAddress(t *testing.T) {
	for address, want := range map[string]string{
		"https://s3.example.org/pail/app":         "",
		"https://s3.example.org/pail/my app/":     "",
		"https://s3.example.org/pail/app%20":      "",
		"rclone:drive:Smith, John":                "",
		`rclone::alias,remote="/a",x=y:backups`:   "",
		"https://s3.example.org/pail/app ":        `ends with " "`,
		"https://s3.example.org/pail/app\u00a0":   `ends with "\u00a0"`,
		"https://s3.example.org/pail/app\u200b":   `ends with "\u200b"`,
		`https://s3.example.org/pail/app"`:        `ends with "\""`,
		"https://s3.example.org/pail/app”/":       `ends with "”"`,
		"sftp://nas/backups;":                     `ends with ";"`,
		"rclone:drive:backups\r":                  `ends with "\r"`,
		"https://s3.example.org/pail/app,":        "list",
		"https://s3.example.org/pail/app,backup":  "list",
		"https://s3.example.org/pail/app,/backup": "list",
		"https://s3.example.org/pail/app /backup": "list",
		"sftp://nas/backups;https://host/pail":    "list",
		"rclone:drive:backups, rclone:box:more":   "list",
	} {
		err := CheckNewAddress(address)
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: got %v, want %q", address, err, want)
		}
	}
}

func TestSwallowedPlaces(t *testing.T) {
	for address, want := range map[string]string{
		"https://s3.example.org/pail/app,":                  "",
		"https://s3.example.org/pail/app /coffer-2":         "",
		"https://s3.example.org/pail/app%2C/backup":         "",
		"rclone:drive:Smith, John":                          "",
		`rclone::union,upstreams="/a /b":backups`:           "",
		`https://s3.example.org/pail/app,/backup/"`:         "/backup",
		"https://s3.example.org/pail/app;/a,https://host/b": "/a https://host/b",
	} {
		if got := strings.Join(SwallowedPlaces(address), " "); got != want {
			t.Errorf("%q: got %q, want %q", address, got, want)
		}
	}
}
