package sheet

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/statefile"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/vault/client"
)

// recordFile is in the state folder, and contains [Printed].
const recordFile = "sheet.json"

// recordIn returns the record of printed pages in the state directory dir. If it is lost, its pages count as missing until
// the owner confirms them again.
func recordIn(dir string) statefile.File[Printed] {
	return statefile.JSON[Printed](filepath.Join(dir, recordFile))
}

// updateRecord applies edit to the record of printed pages in the state directory dir.
func updateRecord(dir string, edit func(*Printed)) error {
	if err := recordIn(dir).Update(edit); err != nil {
		return fmt.Errorf("recording the recovery sheet: %w", err)
	}
	return nil
}

// RecordKey records that the owner has the given key page of the recovery sheet. dir is the state directory.
func RecordKey(dir string, page Page) error {
	return updateRecord(dir, func(p *Printed) {
		p.Keys = slices.DeleteFunc(p.Keys, func(old Page) bool { return old.ID == page.ID })
		p.Keys = append(p.Keys, page)
	})
}

// RecordKeyWithoutTargets records that the owner has the key on paper. Use it when you do not know which backup targets that
// paper lists. It assumes those of the previous printout, since the owner keeps older pages.
func RecordKeyWithoutTargets(dir string, key seal.Key) error {
	page := KeyPage(key, nil)
	return updateRecord(dir, func(p *Printed) {
		if p.key(page.ID).ID != "" {
			return
		}
		if len(p.Keys) > 0 {
			page.Targets = p.Keys[len(p.Keys)-1].Targets
		}
		p.Keys = append(p.Keys, page)
	})
}

// RecordCard records in the state directory dir that the owner has printed the given password recovery page.
func RecordCard(dir string, page Page) error {
	if err := updateRecord(dir, func(p *Printed) { p.Card = page }); err != nil {
		return err
	}
	return keyring.Vault(dir).MarkCardSeen()
}

// Replaces reports whether the key on this page has been printed before, according to the state directory dir. If
// so, the owner should destroy the old printout, because it still opens the backups.
func Replaces(dir string, page Page) bool {
	printed, _ := recordIn(dir).Read()
	return printed.key(page.ID).ID != ""
}

// knownCard returns m's card (the code and addresses for password recovery) and its servers. It returns false if the
// card is missing or unreadable. Reporting such errors is left to the vault check.
func knownCard(m *machine.Machine) (card client.Card, servers []client.CardServer, ok bool) {
	card, servers, err := keyring.Vault(m.Settings.StateDir, m.Ring.State().Own...).KnownCard()
	return card, servers, err == nil
}

// CardPageOf returns the printable page for a recovery card, using m's current servers and backup targets.
func CardPageOf(m *machine.Machine, card client.Card) Page {
	_, servers, _ := knownCard(m)
	return CardPage(card, servers, m.Settings.Targets)
}

// CurrentPages returns the recovery sheet pages that m would print now. It reads only local state.
func CurrentPages(m *machine.Machine) Current {
	ring := m.Ring.State()
	now := Current{
		Time:     time.Now(),
		Key:      KeyPage(ring.Own[0], m.Settings.Targets),
		HasPaper: ring.Profile.Has(keyring.MethodPaper),
	}
	if card, servers, ok := knownCard(m); ok {
		now.Card = CardPage(card, servers, m.Settings.Targets)
		now.CardOnDisk = m.DisksSuffice(card)
	}
	return now
}

// Check returns the reasons, if any, to reprint each of m's pages. It reads only local state and treats a damaged
// record as empty.
func Check(m *machine.Machine) Reasons {
	printed, _ := recordIn(m.Settings.StateDir).Read()
	return Stale(printed, CurrentPages(m))
}

// HasCard reports whether the owner has printed or saved the current card. It treats a damaged record as empty.
func HasCard(m *machine.Machine) bool {
	printed, _ := recordIn(m.Settings.StateDir).Read()
	return printed.Card.ID != "" && printed.Card.ID == CurrentPages(m).Card.ID
}

// printGrace delays the notification about a sheet, because the owner may still be printing it.
const printGrace = time.Hour

// Problems reports the most urgent reason to reprint the recovery sheet; see [Check]. This is normally a warning, of
// which the user is notified once. It is an error if the owner has no current recovery secret on paper.
func Problems(m *machine.Machine) problem.List {
	p := problem.Problem{
		ID:    "no sheet",
		Kind:  problem.Sheet,
		Hint:  advice.Do("Print it", action.PrintSheet),
		After: printGrace,
	}

	printed, err := recordIn(m.Settings.StateDir).Read()
	if err != nil {
		p.Text = human.Sentence("coffer cannot tell whether your recovery sheet is up to date: " + err.Error())
		return problem.List{p}
	}

	r := Stale(printed, CurrentPages(m))

	// The page of the key comes first, unless the card itself is missing on paper.
	page, reason := "recovery sheet", r.Key
	if r.Card == NewCard || (r.Key == "" && r.Card != "") {
		page, reason = "card", r.Card
		p.Hint = advice.Say("The card is a code that you need together with your password.").
			Do("Print or save your card", action.PrintSheet)
	}
	if !r.Missing && reason == "" {
		return nil
	}

	p.Text = human.Sentence("print a new " + page + ", because " + string(reason))
	if !r.Missing {
		p.ID = "old sheet"
		p.Severity = problem.Warning
		p.Once = true
	}
	return problem.List{p}
}

// RecordReachability records whether any server address on the printed recovery card still works. Call it after checking the
// vault servers.
func RecordReachability(m *machine.Machine) error {
	_, servers, ok := knownCard(m)
	if !ok {
		return nil
	}

	// Round(0) removes the monotonic clock reading, which a stored time lacks.
	now := time.Now().Round(0)
	return updateRecord(m.Settings.StateDir, func(p *Printed) {
		isOnline := func(s client.CardServer) bool {
			return !s.Offline && (p.Card.hasAddress(s.Address) || p.Card.hasAddress(s.LastAddress))
		}
		switch {
		case p.Card.ID == "":
		case slices.ContainsFunc(servers, isOnline):
			p.Card.OfflineSince = time.Time{}
		case p.Card.OfflineSince.IsZero(), p.Card.OfflineSince.After(now):
			// A time in the future comes from a wrong clock, and would hide the outage until then.
			p.Card.OfflineSince = now
		}
	})
}
