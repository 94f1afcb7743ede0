package appbackup

import (
	"fmt"
	"net/http"
	"slices"
)

// unlockMethods is what the oracles know of the passwords and passkeys of the current backup.
type unlockMethods struct {
	password   string // "": none
	passwords  int    // how many were set
	wrongTries int    // since the password was last set or used
	vaultParts int    // an upper bound of the changes that the vault has accepted

	passkeys, removedPasskeys []storyPasskey
}

type storyPasskey struct {
	id     string
	secret []byte
}

// vaultHasQuota reports whether the vault accepts more changes. Its servers run outside the fake clock, so their daily
// limit applies to the whole story.
func (m *unlockMethods) vaultHasQuota() bool { return m.vaultParts < 16 }

// switchServer lets one server of the vault drop all requests of clients, or none for variants from 6.
func (w *storyWorld) switchServer(variant int) {
	drop := func(rw http.ResponseWriter, r *http.Request, h http.Handler) {
		if len(r.TLS.PeerCertificates) == 0 {
			panic(http.ErrAbortHandler)
		}
		h.ServeHTTP(rw, r)
	}
	for i, s := range w.account.vault.Servers {
		s.Fault.Store(nil)
		if i == 2 && variant < 6 {
			s.Fault.Store(&drop)
		}
	}
}

// owningPhone returns the phone on which the user changes unlock methods, or nil. They do this with care, so they
// notice a wrong drive or account, and wait until the drive is quiet.
func (w *storyWorld) owningPhone() *storyPhone {
	for _, p := range w.phones {
		signedIn := p.drive == w.drive && p.config.Account == w.account
		if signedIn && p.status().State == On && p.term == w.terms && !w.rolledBack && !w.wrongTerm {
			w.clearFaults()
			return p
		}
	}
	return nil
}

// changePassword sets a new password, or removes it for variants from 8.
func (w *storyWorld) changePassword(variant int) {
	p := w.owningPhone()
	if p == nil || !w.vaultHasQuota() {
		return
	}

	w.vaultParts += 4
	w.wrongTries = 0
	if variant >= 8 {
		w.expectSuccess("RemovePassword", p.RemovePassword(w.t.Context()))
		w.password = ""
		return
	}

	w.passwords++
	w.password = fmt.Sprint(password, " ", w.passwords)
	w.expectSuccess("SetPassword", p.SetPassword(w.t.Context(), w.password))
	if right, err := p.CheckPassword(w.t.Context(), w.password); !right {
		violate("the reminder refuses the password", "%v", err)
	}
}

// changePasskey adds a passkey, or removes the oldest one for variants from 7.
func (w *storyWorld) changePasskey(variant int) {
	p := w.owningPhone()
	if p == nil {
		return
	}

	if variant >= 7 && len(w.passkeys) > 0 {
		w.expectSuccess("RemovePasskey", p.RemovePasskey(w.t.Context(), w.passkeys[0].id))
		w.removedPasskeys = append(w.removedPasskeys, w.passkeys[0])
		w.passkeys = w.passkeys[1:]
	} else if len(w.passkeys) < maxPasskeys {
		added := storyPasskey{fmt.Sprint("passkey", len(w.passkeys)+len(w.removedPasskeys)), randomBytes(32)}
		w.expectSuccess("AddPasskey", p.AddPasskey(w.t.Context(), added.id, added.secret))
		w.passkeys = append(w.passkeys, added)
	}

	same := func(id string, k storyPasskey) bool { return id == k.id }
	if got := p.status().Passkeys; !slices.EqualFunc(got, w.passkeys, same) {
		violate("Status shows other passkeys", "%q", got)
	}
}

// guess lets an attacker with the drive and the account try the removed passkeys, and up to 11 passwords.
func (w *storyWorld) guess(variant int) {
	if w.rolledBack {
		return
	}
	attacker := newPhone(w.t, w.drive.copy(), &userAccount{appServer: w.account.appServer, manifest: w.account.manifest})
	for _, removed := range w.removedPasskeys {
		if err := attacker.UnlockWithPasskey(w.t.Context(), removed.secret); codeOfResult(err) != ErrWrongKey {
			violate("a removed passkey is not refused", "%v", err)
		}
	}

	for i := range 1 + variant/4*5 {
		// The first guess is the previous password.
		err := attacker.UnlockWithPassword(w.t.Context(), fmt.Sprint(password, " ", w.passwords-1-i))
		w.log("  UnlockWithPassword: %v", err)
		expectCause("a guess", err, map[Code]bool{
			ErrInput:         w.password == "",
			ErrWrongPassword: w.password != "" && w.wrongTries < MaxTries,
			ErrNoTries:       w.wrongTries >= MaxTries,
		})
		if err == nil {
			violate("a wrong password unlocks the backup", "")
		}
		if codeOfResult(err) == ErrWrongPassword {
			w.wrongTries++
		}
	}
}

// unlockWithoutKey uses the password for the variants 2, 3, 6 and 7, and a passkey for 4, 5, 8 and 9, if the backup has
// one. It reports whether that has worked. Otherwise, the user falls back on the key.
func (w *storyWorld) unlockWithoutKey(p *storyPhone, variant int) bool {
	wrongDrive := p.drive != w.drive
	causes := map[Code]bool{ErrNoBackup: wrongDrive}
	var err error
	switch method := variant / 2; {
	case method%2 == 1 && w.password != "" && w.vaultHasQuota():
		causes[ErrInput] = p.config.Account != w.account
		causes[ErrDamaged] = w.rolledBack
		causes[ErrNoTries] = w.wrongTries >= MaxTries
		err = p.UnlockWithPassword(w.t.Context(), w.password)
		if err == nil {
			w.vaultParts += 2
			w.wrongTries = 0
		}
	case method%2 == 0 && method > 0 && len(w.passkeys) > 0:
		causes[ErrWrongKey] = w.rolledBack
		err = p.UnlockWithPasskey(w.t.Context(), w.passkeys[len(w.passkeys)-1].secret)
	default:
		return false
	}

	w.log("  Unlock without the key: %v", err)
	expectCause("Unlock", err, causes)
	return err == nil
}
