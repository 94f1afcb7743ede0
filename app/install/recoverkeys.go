package install

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"coffer/app/getkey"
	"coffer/app/keys"
	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/sheet"
	"coffer/seal"
	"coffer/vault/client"
)

// getKeys obtains the backup keys for a recovery, from the files named in the options or by prompting. It records how they
// were obtained, and warns if someone else has tried to guess the password. The caller sets the dialog's Public,
// FirstAnswer and Verify fields.
func (r *recoveryRun) getKeys(ctx context.Context, s *op.Session, d *getkey.Dialog) (backupKeys []seal.Key, err error) {
	// On a terminal, "-" leads to the questions below.
	if r.PaperKey != "" && (r.PaperKey != "-" || !s.Interactive) {
		key, err := keys.ReadPaperKey(s, r.PaperKey)
		return []seal.Key{key}, err
	}

	d.Recoveries = r.vaults
	d.Frontend = s.Frontend
	if !r.connector.ReadOnly {
		d.TriesFile = filepath.Join(filepath.Dir(s.ConfigFile), "tries")
	}

	if err := r.findVault(ctx, s, d); err != nil {
		return nil, err
	}

	if d.Recovery == nil && !s.Interactive {
		return nil, errhint.Advise(op.Usagef("what opens the backups?"),
			advice.Do("", r.command.With(action.PaperKey("FILE"))).
				Do("Or", r.command.With(action.Card("FILE"), action.PasswordFile("FILE"))))
	}
	if r.Password.File == "" && !s.Interactive {
		return nil, op.Usagef("missing --password-file")
	}
	if r.Password.File != "" {
		if d.Password, err = s.ReadSecret(r.Password.File); err != nil {
			return nil, err
		} else if keyring.IsPaperLine(d.Password) {
			return nil, errhint.Do(op.Usagef(`"%s" contains a line of a paper key, not the password`, r.Password.File),
				"", r.command.With(action.PaperKey("FILE")))
		}
	}

	if d.Recovery != nil {
		backupKeys, err = d.AskPassword(ctx)
	} else {
		backupKeys, err = d.Keys(ctx)
	}

	r.password.Recovery = d.Recovery
	r.password.Recovered = d.Recovered
	r.usedHeirs = d.UsedHeirs
	r.usedCardOnDisk = d.UsedCardOnDisk

	if d.Recovered != nil && d.Recovered.ForeignGuesses {
		s.Warn("Passwords were tried from another computer. If that was not you, someone has your card.")
	}
	if d.Recovered != nil && d.Recovered.Warning != nil {
		s.Warn("%s", human.Sentence(d.Recovered.Warning.Error()))
	}
	return backupKeys, err
}

// findVault prepares d for recovery by password. It loads the recovery card, which holds the addresses of the password
// servers, from the file named in the options. If that file holds only an address, or they name only a password file,
// it uses the card on the backup disk.
func (r *recoveryRun) findVault(ctx context.Context, s *op.Session, d *getkey.Dialog) error {
	var address string
	switch {
	case r.Password.Card != "":
		text, err := s.ReadSecret(r.Password.Card)
		if err != nil {
			return err
		}
		card, err := client.ParseCard(text)
		if err == nil {
			return d.UseCard(ctx, card)
		}

		address = strings.TrimSpace(text)
		diskHasCode := d.Card != nil || len(d.SharedCards) > 0
		if !diskHasCode || !client.IsAddress(address) {
			return err
		}
	case r.PaperKey != "" || r.Password.File == "":
		return nil
	}

	if len(d.SharedCards) > 0 {
		var err error
		if d.Card, err = r.namedCard(d.SharedCards); err != nil {
			return err
		}
	}
	if d.Card == nil {
		return nil
	}

	err := d.UseCardOnDisk(ctx, *d.Card, address)
	if errors.Is(err, client.ErrOffline) {
		withAddress := r.command.With(action.Card("FILE"), action.PasswordFile("FILE"))
		return errhint.Advise(err, errhint.Of(err).
			Do("Is the server on? If it has a new address, a file with only that address serves as the card", withAddress))
	}
	return err
}

// recordUsedPage notes that the user has a copy of the key or recovery card they just recovered with. This keeps
// "coffer status" from asking them to print one. The sheet is assumed to list the recovered targets, since the old machine
// has asked for such a sheet. They are nil if this machine was already set up.
func (r *recoveryRun) recordUsedPage(m *machine.Machine, recovered []config.Target) error {
	dir := m.Settings.StateDir
	switch {
	case r.usedHeirs:
		// Heirs' sheets do not prove that the owner has a recovery sheet.
		return nil
	case r.password.Recovered != nil:
		// A card on paper leads to all targets, because the vault returns them. A card on a disk is lost with the disk.
		page := sheet.CardPageOf(m, r.password.Recovery.Card)
		if r.usedCardOnDisk {
			page.Targets = slices.DeleteFunc(page.Targets, func(t sheet.PrintedTarget) bool { return t.Remote })
			page.Servers = nil // coffer keeps the addresses on a disk up to date
		}
		return sheet.RecordCard(dir, page)
	case recovered == nil:
		return sheet.RecordKeyWithoutTargets(dir, m.Ring.Key())
	}
	return sheet.RecordKey(dir, sheet.KeyPage(m.Ring.Key(), recovered))
}
