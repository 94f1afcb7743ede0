package config

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestTargetName(t *testing.T) {
	for label, want := range map[string]string{
		"My Passport":           "My Passport",
		"Backup (2TB)":          "Backup 2TB",
		"Photos & Video":        "Photos Video",
		"WD 4TB+":               "WD 4TB",
		"Anna's disk":           "Anna-s disk",
		"drive:backup":          "drive-backup",
		"बैकअप":                 "बैकअप",
		"Bu\u0308ro":            "Bu\u0308ro", // as macOS spells it
		".hidden":               "hidden",
		"💾":                     "backups",
		"\xff":                  "backups",
		strings.Repeat("ä", 99): strings.Repeat("ä", 60),
	} {
		if got := TargetName(label); got != want {
			t.Errorf("%q: got %q, want %q", label, got, want)
		}
	}
}

func TestSettingsAcceptEveryDerivedName(t *testing.T) {
	dir := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		name := TargetName(rapid.StringN(0, 100, -1).Draw(t, "label"))
		s := Settings{Targets: []Target{{Name: name, Path: "first"}, {Name: name + " 999", Path: "second"}}}
		if _, err := s.Completed(dir); err != nil {
			t.Fatal(err)
		}
	})
}
