//go:build linux

package appbackup

import (
	"os"
	"strings"
	"testing"

	"coffer/keyring"
)

func (p *phone) readState() string {
	sealed, err := os.ReadFile(p.path(stateFile))
	must(p.t, err)
	plain, err := p.device.Open(stateFile, sealed)
	must(p.t, err)
	return string(plain)
}

func (p *phone) writeState(plain string) {
	must(p.t, os.WriteFile(p.path(stateFile), p.device.Seal(stateFile, []byte(plain)), 0o600))
}

func TestUnknownFieldsArePreserved(t *testing.T) {
	account := new(userAccount)
	p, _ := firstPhone(t, newCloud(), account)
	const field = `"later":7`
	p.writeState(strings.Replace(p.readState(), "{", "{"+field+",", 1))
	account.manifest = strings.Replace(account.manifest, "{", "{"+field+",", 2)
	before := account.manifest

	must(t, p.backUpChat("tuesday"))
	if account.manifest == before || strings.Count(account.manifest, field) != 2 {
		t.Errorf("the manifest is %s", account.manifest)
	}
	if !strings.Contains(p.readState(), field) {
		t.Error("the state has lost the field")
	}
}

// The advice for a damaged state would erase the key.
func TestNewerStateIsNotDamaged(t *testing.T) {
	p, _ := firstPhone(t, newCloud(), nil)
	p.writeState(`{"last": "another form", "version": 2}`)
	wantCode(t, p.Run(t.Context()), ErrOutdated, "newer version")
}

func TestNewerTargetIsNotChanged(t *testing.T) {
	drive := newCloud()
	p, key := firstPhone(t, drive, nil)
	next := unlockedPhone(t, drive, nil, key)
	id := p.find().ID
	drive.lose(drive.named(keyring.TargetName)[0])
	_, err := drive.Put(t.Context(), keyring.TargetName, []byte(`{"format": "coffer target", "version": 2}`))
	must(t, err)
	before := drive.size()

	wantCode(t, p.backUpChat("tuesday"), ErrOutdated, "newer version")
	wantCode(t, p.Delete(t.Context(), id), ErrOutdated, "newer version")
	wantCode(t, next.Restore(t.Context(), RestoreOptions{}), ErrOutdated, "newer version")
	if drive.size() != before {
		t.Error("the drive has changed")
	}
}
