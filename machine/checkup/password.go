package checkup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"coffer/internal/action"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/sheet"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// PasswordState says whether a recovery by password would succeed.
type PasswordState string

// The states of a password. The first one that applies is used.
const (
	NoPassword        PasswordState = "none"
	PasswordElsewhere PasswordState = "elsewhere" // this machine does not know the vault, because the paper key has set it up
	PasswordLocked    PasswordState = "locked"    // all guesses are used up
	CardReplaced      PasswordState = "replaced"  // they were, and the owner has not seen the new card
	PasswordUnchecked PasswordState = "unchecked" // the vault has not been checked since the start, or since the password was set
	CheckFailed       PasswordState = "failed"
	VaultUnreachable  PasswordState = "unreachable" // no server has answered, so this machine may be offline
	TooFewServers     PasswordState = "too few"
	CardMissing       PasswordState = "no card"  // only this machine is known to have the current card
	PasswordGuessed   PasswordState = "guessed"  // it works, but some guesses are used up
	PasswordWeakened  PasswordState = "weakened" // it works, but a server or a copy of the card needs attention
	PasswordWorks     PasswordState = "works"
)

// Password is what a machine knows about its password. Unlike the list of problems, it grants the servers no grace period.
type Password struct {
	State   PasswordState
	Guesses int

	Report    *client.Report // of the last check; nil if there was none, or it has failed
	CheckedAt time.Time
	Outdated  bool // this machine has used the vault since that check

	// Findings has the reason why the check has failed, or else the warnings about the renewal and the servers that answer.
	Findings problem.List

	Disks      []machine.CardOnDisk
	HasCopy    bool         // the owner has printed or saved the current card
	CopyReason sheet.Reason // why they need a new copy, if they do
}

// CheckVault repeats the hourly check of the vault.
func (mon *Monitor) CheckVault(ctx context.Context, m *machine.Machine) {
	mon.run(ctx, vaultCheck(), m)
}

func vaultCheck() *check {
	return &checks[slices.IndexFunc(checks, func(c check) bool { return c.runVault != nil })]
}

// Password combines the last check of the vault with the local state, which may be newer. It does not block.
func (mon *Monitor) Password(m *machine.Machine) Password {
	last := mon.result(vaultCheck())
	p := Password{Report: last.report, CheckedAt: last.startedAt, Outdated: last.input != vaultModTime(m)}
	return p.withLocalState(m, last.found)
}

// PasswordError returns why a recovery by password would fail according to a report that has just been made, or nil if it
// would work or there is no password.
func PasswordError(m *machine.Machine, r *client.Report) error {
	return Password{Report: r, CheckedAt: time.Now()}.withLocalState(m, nil).err()
}

// withLocalState completes p, which describes a check of the vault. found has the findings of that check.
func (p Password) withLocalState(m *machine.Machine, found problem.List) Password {
	v := m.VaultClient()
	card, _, err := v.KnownCard()
	var replaced bool
	if err == nil {
		p.Guesses, replaced, err = v.KnownGuesses()
	}
	switch {
	case errors.Is(err, client.ErrNoVault) && m.Ring.Profile().Has(keyring.MethodPassword):
		return Password{State: PasswordElsewhere}
	case errors.Is(err, client.ErrNoVault), errors.Is(err, client.ErrNoPassword):
		return Password{State: NoPassword}
	case err != nil:
		return Password{State: CheckFailed, Findings: VaultVote(m)}
	}

	p.Disks = m.CardsOnDisks(card)
	p.HasCopy = sheet.HasCard(m)
	p.CopyReason = sheet.Check(m).Card

	switch {
	case p.Report == nil:
		p.Findings = found
	case p.Report.Password == nil:
		// The check is older than the password.
		p.Report = nil
		p.CheckedAt = time.Time{}
	default:
		const ignoreOffline = math.MaxInt64
		f := &vaultFindings{Machine: m}
		f.passwordRenewal(p.Report)
		f.servers(p.Report, ignoreOffline)
		p.Findings = f.List
	}
	p.State = p.judge(replaced)
	return p
}

// judge returns the state of a password that this machine knows. replaced is [client.PasswordStatus.NewCard].
func (p Password) judge(replaced bool) PasswordState {
	switch {
	case p.Guesses == protocol.GuessBudget:
		return PasswordLocked
	case replaced:
		return CardReplaced
	case p.CheckedAt.IsZero():
		return PasswordUnchecked
	case p.Report == nil:
		return CheckFailed
	}

	answered := slices.ContainsFunc(p.Report.Friends, func(f client.Friend) bool { return f.OfflineSince.IsZero() })
	hasTrouble := slices.ContainsFunc(p.Servers(), func(s Server) bool { return s.Trouble != "" })
	switch {
	case !answered:
		return VaultUnreachable
	case p.Report.Password.Working < p.Report.Password.Needed:
		return TooFewServers
	case !p.HasCopy && !p.OnSomeDisk():
		return CardMissing
	case p.Guesses > 0:
		return PasswordGuessed
	case hasTrouble, len(p.Findings) > 0, p.HasOldCard():
		return PasswordWeakened
	}
	return PasswordWorks
}

// err returns why the password would not work in its state, or nil.
func (p Password) err() error {
	const prefix = "your password would not open your backups right now: "
	switch p.State {
	case PasswordLocked:
		return errhint.Do(errhint.Reword(client.ErrSpent, prefix+"all ten tries are used up"), "Make a new card", action.ReplaceCard)
	case CardReplaced:
		return errhint.Do(errors.New(prefix+"your old card was replaced after ten wrong tries"), "Keep the new one", action.PrintCard)
	case CardMissing:
		return errhint.Do(errors.New(prefix+"only this computer is known to have your card"), "Keep a copy", action.PrintCard)
	case VaultUnreachable:
		return errhint.Reword(client.ErrOffline, prefix+"no vault server responded")
	case TooFewServers:
		status := p.Report.Password
		text := fmt.Sprintf("it needs %s but has %d", human.Count(status.Needed, "server"), status.Working)
		return errhint.Reword(client.ErrOffline, prefix+text)
	case CheckFailed, PasswordUnchecked:
		return errors.New("coffer cannot check whether your password would open your backups")
	}
	return nil
}

// HasOldCard reports whether a disk or the owner needs a new copy of the card.
func (p Password) HasOldCard() bool {
	return p.CopyReason != "" || slices.ContainsFunc(p.Disks, func(d machine.CardOnDisk) bool { return d.Outdated })
}

// OnSomeDisk reports whether a backup disk has the current card.
func (p Password) OnSomeDisk() bool {
	return slices.ContainsFunc(p.Disks, func(d machine.CardOnDisk) bool { return !d.Outdated })
}

// Server is a vault server as of the last check.
type Server struct {
	Name         string // usually that of its owner
	Address      string // without the port, if that is the default
	Mine         bool
	OfflineSince time.Time // zero if it has answered
	Trouble      string    // a few words, such as "Disk full"; "" if it can do its part
}

// Servers describes the servers in the last check.
func (p Password) Servers() (all []Server) {
	if p.Report == nil {
		return nil
	}

	for _, f := range p.Report.Friends {
		s := Server{
			Name: f.Name, Address: strings.TrimSuffix(f.Address, ":"+protocol.DefaultPort),
			Mine: p.Report.IsMember && f.Name == p.Report.Name, OfflineSince: f.OfflineSince,
		}
		switch {
		case !f.OfflineSince.IsZero():
			s.Trouble = "No answer"
		case f.DiskFull:
			s.Trouble = "Disk full"
		case f.WrongDate:
			s.Trouble = "Wrong clock"
		case f.NoInbound, f.Leaderless:
			s.Trouble = "Not connected"
		case !f.HasKey && p.State != PasswordLocked:
			s.Trouble = "No share yet"
		}
		all = append(all, s)
	}
	return all
}

// TriesLeft returns how many guesses the current card has left.
func (p Password) TriesLeft() int { return protocol.GuessBudget - p.Guesses }
