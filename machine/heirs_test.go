package machine

import (
	"slices"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/testfiles"
)

// The owner is reminded on each anniversary of the sheets, unless they have just asked.
func TestHeirsReminder(t *testing.T) {
	day := func(year, month int) time.Time { return time.Date(year, time.Month(month), 1, 0, 0, 0, 0, time.UTC) }
	dir, key := t.TempDir(), seal.NewKey()
	method := keyring.Method{Kind: keyring.MethodHeirs, Since: day(2026, 12), Kit: keyring.NewKit(key)}
	if err := keyring.At(dir).Init(keyring.NewProfile(key.Repository(seal.NewID()), "vm", method.Since, method), key); err != nil {
		t.Fatal(err)
	}
	ring, err := keyring.Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	m := &Machine{Ring: ring, Settings: &config.Settings{StateDir: dir, Heirs: config.Heirs{People: []string{"Ben, 030", "Clara 040", "Emma"}}}}
	for _, tt := range []struct {
		now   time.Time
		asked int
		due   string
	}{{day(2020, 1), 0, ""}, {day(2027, 11), 1, ""}, {day(2027, 12), 3, "Clara and Emma"}, {day(2028, 2), 2, "Clara"}, {day(2028, 11), 0, ""}, {day(2029, 1), 0, "Ben, Clara and Emma"}} {
		if got := m.HeirsReminders(tt.now); (len(got) == 0) != (tt.due == "") || len(got) > 0 && got[0].Text != "It is time to ask "+tt.due+" about the sheet." {
			t.Errorf("%v: got %v, want %q", tt.now, got, tt.due)
		}
		if tt.asked > 0 {
			if err := m.RecordHeirConfirmation(tt.asked, tt.now); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Until a target has learned of new or revoked sheets, it accepts the earlier ones, and the owner must know.
func TestOutdatedSheetsAreReported(t *testing.T) {
	target := newTestTarget(t)
	m := target.Machine
	m.targets = []*Target{target}
	isOutdated := func(p problem.Problem) bool { return p.Kind == OutdatedSheets }
	for i, kit := range []*keyring.Kit{keyring.NewKit(m.Ring.Key()), nil} {
		since := time.Now().Add(time.Duration(i) * time.Minute)
		testfiles.Must(t, m.Ring.Add(keyring.Method{Kind: keyring.MethodHeirs, Since: since, Kit: kit}))
		before := slices.ContainsFunc(m.CheckHeirs(), isOutdated)
		testfiles.Must(t, target.BackupKeys().Sync(t.Context()))
		if after := slices.ContainsFunc(m.CheckHeirs(), isOutdated); !before || after {
			t.Errorf("change %d: reported before the target has it: %t, afterwards: %t", i, before, after)
		}
	}
}
