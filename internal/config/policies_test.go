package config

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestParseKeep(t *testing.T) {
	for text, want := range map[string]string{
		"all": "everything", "12h": "everything for 12 hours, then hourly for 1 day",
		"1w":  "everything for 2 days, then hourly for 7 days",
		"49h": "everything for 2 days, then hourly for 3 days", "1y": "everything for 2 days, then hourly for a month, daily for a year",
	} {
		if k, err := ParseKeep(text); err != nil || k.String() != want {
			t.Errorf("%s means %q, %v; want %q", text, k, err, want)
		}
	}
	for _, text := range []string{"", "0", "7", "6m", "600m", "10min", "-1d", "soon"} {
		if k, err := ParseKeep(text); err == nil {
			t.Errorf("%q means %q", text, k)
		}
	}
}

// Whatever changes, each source keeps what its previous policy kept, and the change needs a confirmation only if that is more.
func TestPoliciesKeepWhatWasKept(t *testing.T) {
	short, long := Keep{Daily: 1}, Keep{Daily: 9}
	common, own := []Keep{short, long, {All: true}}, []Keep{{}, short, long, {Weekly: 1}, {All: true}}
	var all []*Settings
	for _, k := range common {
		for _, o := range own {
			all = append(all, &Settings{Keep: k, Folders: []Folder{{Name: "a", Keep: o}, {Name: "b"}}})
		}
	}

	for _, before := range all {
		for _, after := range all {
			was, wanted := before.Policies(), after.Policies()
			inForce := wanted.Union(was)
			reduces := false
			for _, source := range []string{"a", "b"} {
				if k := inForce.For(source); k.KeepsLess(was.For(source)) || k.KeepsLess(wanted.For(source)) {
					t.Errorf("from %+v to %+v: %s keeps only %v", was, wanted, source, k)
				}
				reduces = reduces || wanted.For(source).KeepsLess(was.For(source))
			}
			if asks := len(after.Reductions(inForce)) > 0; asks != reduces || !reflect.DeepEqual(wanted.Union(inForce), inForce) {
				t.Errorf("from %+v to %+v: asks = %v, and %+v is in force", was, wanted, asks, inForce)
			}
		}
	}
}

func TestOwnKeepInFile(t *testing.T) {
	const text = "# mine\n[[target]]\nname = 'disk'\npath = '/disk'\n\n[[folder]]\nbucket = 'logs'\n\n[[folder]]\npath = '/data'\n"
	file := filepath.Join(t.TempDir(), "coffer.toml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for keep, want := range map[Keep]string{{Daily: 7}: "bucket = 'logs'\n\n[folder.keep]\ndaily = 7\n\n[[folder]]", {}: text} {
		err := Edit(file, func(s *Settings) { s.Folders[0].Keep = keep })
		if got, _ := os.ReadFile(file); err != nil || !strings.Contains(string(got), want) || !strings.HasPrefix(string(got), "# mine\n[[") {
			t.Errorf("with %v: %v\n%s", keep, err, got)
		}
	}
}

// If one rule of a source's policy is unknown, the others must not delete what it was meant to keep.
func TestUnknownRuleOfSourceKeepsAll(t *testing.T) {
	for _, keep := range []string{"keep = {daily = 1, yearly = 5}", "[folder.keep]\ndaily = 1\nyearly = 5", "[folder.keep]\ndaily = 1\nweekly = -1"} {
		saved, err := ImportSaved("[[folder]]\nbucket = 'logs'\n" + keep)
		if err != nil || !saved.Settings.Keep.All || saved.Settings.Folders[0].HasOwnKeep() || !slices.ContainsFunc(saved.Skipped, IsKeepSetting) {
			t.Errorf("%s: %+v, %v", keep, saved, err)
		}
	}
}
