package machine

import (
	"fmt"
	"path/filepath"
	"time"

	"coffer/internal/statefile"
	"coffer/keyring"
)

// The shortest and the longest time after which the owner is asked for their password again.
const (
	minPasswordInterval = 7 * 24 * time.Hour
	maxPasswordInterval = 180 * 24 * time.Hour
)

// nextPasswordCheck returns when to ask for a password again, given when it was set and last checked. The interval is the
// password's age at that check, so it doubles each time.
func nextPasswordCheck(set, checked time.Time) time.Time {
	if checked.Before(set) {
		checked = set
	}
	return checked.Add(min(max(checked.Sub(set), minPasswordInterval), maxPasswordInterval))
}

// PasswordCheckDue reports whether it is time to ask the owner if they remember their password. It is false unless this
// machine can check the answer by itself, so that a reminder never costs one of the ten tries. It reads only local state.
func (m *Machine) PasswordCheckDue() bool {
	set, checked := m.PasswordDates()
	return !set.IsZero() && time.Now().After(nextPasswordCheck(set, checked)) && m.VaultClient().KnowsPassword()
}

// PasswordDates returns when the password was set, and when the owner last entered it on this machine. Each is zero if it is
// unknown.
func (m *Machine) PasswordDates() (set, checked time.Time) {
	for _, method := range m.Ring.Profile().UnlockMethods() {
		if method.Kind == keyring.MethodPassword {
			checked, _ = m.lastPasswordCheck().Read() // without it, the reminder only comes early
			return method.Since, checked
		}
	}
	return time.Time{}, time.Time{}
}

// RecordPasswordCheck records that the owner has just entered the right password.
func (m *Machine) RecordPasswordCheck() error {
	if err := m.lastPasswordCheck().Write(time.Now()); err != nil {
		return fmt.Errorf("recording that you know your password: %w", err)
	}
	return nil
}

func (m *Machine) lastPasswordCheck() statefile.File[time.Time] {
	return statefile.JSON[time.Time](filepath.Join(m.Settings.StateDir, "password-check.json"))
}
