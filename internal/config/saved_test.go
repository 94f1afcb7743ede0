package config

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestImportSaved(t *testing.T) {
	const target = "\n[[target]]\nname = 'disk'\npath = 'backup'\n"
	for text, want := range map[string]string{
		"[keep]\ndaily = 7":                    "",
		"[keep]\ndaily = 7\ndecades = 3":       "keep.decades",
		"keep = {daily = 7, decades = 3}":      "keep.decades",
		"[keep]\nwithin = '1 moon' # comment":  "keep.within",
		"[keep]\ndaily = 'all'":                "keep.daily",
		"schedule = [\n'02:30',\n'sunset',\n]": "schedule",
		"later = 1\n[log]\nlevel = 'trace'":    "later log.level",
		"[[folder]]\npath = 'a'\nscan = '1s'":  "folder[0].scan",
	} {
		s, err := ImportSaved(text + target)
		if err != nil || strings.Join(s.Skipped, " ") != want || s.Settings.Keep.All != strings.HasPrefix(want, "keep") {
			t.Errorf("%q: got %+v, %v", text, s, err)
			continue
		}

		file := filepath.Join(t.TempDir(), "coffer.toml")
		writeErr := WritePreserving(file, s.Text, s.Settings)
		if _, err := Load(file); err != nil || writeErr != nil {
			t.Errorf("%q: %v, %v", text, writeErr, err)
		}
	}
}
