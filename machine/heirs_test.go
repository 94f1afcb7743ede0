package machine

import (
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/keyring"
	"coffer/seal"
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
