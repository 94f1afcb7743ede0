package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"coffer/internal/human"
)

func mustLoad(t *testing.T, file string) *Settings {
	t.Helper()
	s, err := Load(file)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Settings that rc.5 misread still load, with the default in place of the value, and survive an edit and a recovery.
func TestAmbiguousValuesAreIgnored(t *testing.T) {
	const folder = "[[folder]]\npath = '/a'\n"
	for _, tt := range []struct{ before, line, want string }{
		{"[notify]\n", "remind = 3", `:2:1: notify.remind: 3 has no unit: write it as in "3d"`},
		{"[notify]\n", "After = 10", "notify.after: 10 has no unit"},
		{"", "notify.after = 10", ":1:8: notify.after: 10 has no unit"},
		{"", "notify = {after = 10}", "notify.after: 10 has no unit"},
		{"[maintenance]\n", "prune = 0", `write "never"`},
		{"[maintenance]\n", "download = 10", "maintenance.download: 10 has no unit"},
		{"[[limit]]\n", "upload = 500", "limit[0].upload: 500 has no unit"},
		{"[[limit]]\n", "download = '500/s'", "limit[0].download: 500/s has no unit"},
		{"[[limit]]\nupload = '1MB/s'\n", "from = 8", "limit[0].from: 8 is not a time of day"},
		{folder + "[[folder]]\npath = '/b'\n", "quiet = 5", ":5:1: folder[1].quiet: 5 has no unit"},
		{folder, "scan = 3600", "folder[0].scan: 3600 has no unit"},
		{folder, "exclude_larger = 500", "folder[0].exclude_larger: 500 has no unit"},
		{folder, "exclude_larger = '500'", "folder[0].exclude_larger: 500 has no unit"},
		{"[s3]\n", "cache_size = 500", "s3.cache_size: 500 has no unit"},
		{"[keep]\n", "within = 30", "keep.within: 30 has no unit"},
		{"[keep]\n", "within = '12m'", `:2:1: keep.within: "12m" could mean minutes or months`},
		{"[keep]\ndaily = 1\n", "within = '12 m'", "could mean minutes or months"},
	} {
		want := mustLoad(t, write(t, tt.before+minimal))
		want.Keep.All = strings.HasPrefix(tt.before, "[keep]")
		text := tt.before + tt.line + "\n" + minimal

		edited := write(t, text)
		for _, level := range []string{"warn", ""} {
			if err := Edit(edited, func(s *Settings) { s.Log.Level = level }); err != nil {
				t.Fatalf("%s: %v", tt.line, err)
			}
		}

		recovered := filepath.Join(t.TempDir(), "coffer.toml")
		saved, err := ImportSaved(text)
		if err == nil {
			err = WritePreserving(recovered, saved.Text, saved.Settings)
		}
		if err != nil || len(saved.Skipped) > 0 {
			t.Fatalf("%s: %v, %v", tt.line, saved.Skipped, err)
		}

		for _, file := range []string{write(t, text), edited, recovered} {
			got := mustLoad(t, file)
			if len(got.Ignored) != 1 || !strings.Contains(got.Ignored[0].Error(), tt.want) {
				t.Errorf("%s: ignored %v, want %q", tt.line, got.Ignored, tt.want)
			}
			if got.Ignored = nil; !reflect.DeepEqual(got, want) {
				t.Errorf("%s:\ngot  %+v\nwant %+v", tt.line, got, want)
			}
		}
	}
}

func TestClearValuesAreAccepted(t *testing.T) {
	s := mustLoad(t, write(t, minimal+`
[[folder]]
path = "/a"
exclude_larger = 4294967296
quiet = "2m"
[[limit]]
from = "8 pm"
upload = "0/s"
download = "500B/s"
[maintenance]
prune = -1
check = "Never"
`))
	limit := Limit{From: Clock(20 * time.Hour), To: Clock(day), Download: 500}
	if s.Ignored != nil || s.Limits[0] != limit || s.Folders[0].ExcludeLarger != 4<<30 || s.Maintenance.Prune != never {
		t.Errorf("got %+v", s)
	}
}

// The output of "coffer config show" is a valid settings file with the same policy.
func TestWithin(t *testing.T) {
	for text, want := range map[string]string{
		"12min": "12 minutes", "6m0s": "6 minutes", "2h30m": "2 hours", "2w": "14 days", "6mo": "6 months", "12 months": "1 year", "2y": "2 years",
	} {
		s := mustLoad(t, write(t, minimal+"[keep]\nwithin = '"+text+"'\n"))
		if got := s.Keep.Describe(); got != "everything for "+want+", and nothing older" {
			t.Errorf("%q keeps %s", text, got)
		}

		shown, err := s.Encode()
		if err != nil {
			t.Fatal(err)
		}
		if again := mustLoad(t, write(t, shown)); again.Keep != s.Keep || again.Ignored != nil {
			t.Errorf("%q is read back as %v, %v", text, again.Keep, again.Ignored)
		}
	}
}

func TestEditReplacesIgnoredValue(t *testing.T) {
	file := write(t, minimal+"[keep]\nwithin = '12m'\n")
	if err := Edit(file, func(s *Settings) { s.Keep.Within = Duration(human.OneYear) }); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(file); err != nil || string(text) != minimal+"[keep]\nwithin = '365d'\n" {
		t.Errorf("got %q, %v", text, err)
	}
}

func TestKeepUnion(t *testing.T) {
	policies := []Keep{{Within: Duration(human.OneYear)}, {Daily: 90, Hourly: new(0)}, {Daily: 7, Hourly: new(3)}, {Monthly: 1}}
	for _, preset := range KeepPresets {
		policies = append(policies, preset.Keep)
	}
	for _, a := range policies {
		for _, b := range policies {
			if both := a.Union(b); both.KeepsLess(a) || both.KeepsLess(b) || both.All != (a.All || b.All) {
				t.Errorf("%v and %v: got %v", a, b, both)
			}
		}
	}
}

func TestParseSize(t *testing.T) {
	for text, want := range map[string]Size{"0": 0, "5GiB": 5 << 30, "2000000": 2e6, "5": -1, "-1": -1, "5Gi x": -1, "1,5GB": -1} {
		if got, err := ParseSize(text); (err != nil) != (want < 0) || (err == nil && got != want) {
			t.Errorf("%q: got %d, %v", text, got, err)
		}
	}
}
