// Package sheet renders the recovery sheet, the card and the heirs' sheets, and detects when the first two are out of date.
//
// The recovery sheet has the key, and the card goes with the password. Each is a page. Once the owner confirms having a page, a
// description of it is recorded in the state directory, and [Stale] compares that with what would be printed now.
package sheet

import (
	"slices"
	"time"
)

// Printed contains the pages that the owner has confirmed on this machine.
type Printed struct {
	// Keys holds one page per key, most recently confirmed last, since a new key is printed before it is used.
	Keys []Page `json:"keys,omitempty"`

	Card Page `json:"card,omitzero"`
}

// key returns the printed page that shows the key with the given ID, or the zero Page if there is none.
func (p Printed) key(id string) Page {
	if i := slices.IndexFunc(p.Keys, func(page Page) bool { return page.ID == id }); i >= 0 {
		return p.Keys[i]
	}
	return Page{}
}

// Current contains the pages that coffer would print now.
type Current struct {
	Time     time.Time
	Key      Page
	Card     Page // zero if this machine knows no card
	HasPaper bool // the owner has put the key on paper, perhaps on another machine

	CardOnDisk bool // all targets are disks with the card, so that any backup and the password are enough
}

// Reason completes the sentence "Print a new recovery sheet (or card), because". It is empty if the page is up to date.
type Reason string

// The reasons for a new page, the most urgent first.
const (
	NewKey         Reason = "it must show your current key"
	NewCard        Reason = "your password needs the current one"
	Moved          Reason = "your backups have moved"
	NoRemoteTarget Reason = "it must list your online storage"
	FewFriends     Reason = "it lists too few of your friends"
	ServersOffline Reason = "no server responds at its addresses"
)

// Reasons is the result of [Stale].
type Reasons struct {
	Key, Card Reason

	// Missing is set if neither the current key nor the current card has been printed, so the backups may be
	// unrecoverable if this machine is lost.
	Missing bool
}

// maxOffline is how long all addresses on the card may be unreachable before it needs reprinting.
const maxOffline = 30 * 24 * time.Hour

// Stale returns the reasons, if any, to reprint each page. It is a pure function.
func Stale(printed Printed, now Current) Reasons {
	key := printed.key(now.Key.ID)
	hasKey := key.ID != ""
	usesCard := now.Card.ID != ""
	hasCard := usesCard && printed.Card.ID == now.Card.ID
	r := Reasons{Missing: !hasKey && !hasCard}

	switch {
	case hasCard:
		r.Card = staleCard(printed.Card, now)
	case now.CardOnDisk && hasKey && printed.Card.ID == "":
		// Only someone who has printed a card relies on it.
	case usesCard:
		r.Card = NewCard
	}

	// As long as the card is valid, do not complain about a paper key that was confirmed on another machine.
	switch onlyPassword := usesCard && !now.HasPaper; {
	case onlyPassword:
	case hasKey:
		r.Key = staleTargets(key.Targets, now.Key.Targets)
	case r.Missing:
		r.Key = NewKey
	}
	return r
}

// staleTargets returns why a printed list of backup targets needs reprinting, or "" if it does not. One current target
// on paper is enough, because its snapshots name the others. But if there are remote targets, one of those must be
// listed, since a fire can destroy all local disks.
func staleTargets(printed, now []PrintedTarget) Reason {
	isPrinted := func(p PrintedTarget) bool { return slices.Contains(printed, p) }
	remote := slices.DeleteFunc(slices.Clone(now), func(p PrintedTarget) bool { return !p.Remote })
	switch {
	case len(printed) > 0 && len(now) > 0 && !slices.ContainsFunc(now, isPrinted):
		return Moved
	case len(remote) > 0 && !slices.ContainsFunc(remote, isPrinted):
		return NoRemoteTarget
	}
	return ""
}

// staleCard returns why the password recovery page needs reprinting, or "" if it does not. It checks only the listed
// targets and servers. The caller must have checked that the secret code is current.
func staleCard(printed Page, now Current) Reason {
	if reason := staleTargets(printed.Targets, now.Card.Targets); reason != "" || len(printed.Servers) == 0 {
		return reason
	}

	// The page must list at least two of the current servers, if there are that many.
	listed := 0
	hasOtherAddress := false
	for _, s := range now.Card.Servers {
		if slices.ContainsFunc(printed.Servers, s.same) {
			listed++
		}
		hasOtherAddress = hasOtherAddress || !printed.hasAddress(s.Address)
	}

	// A server that left the vault or was replaced will not return, so no grace period applies.
	remaining := slices.DeleteFunc(slices.Clone(printed.Servers), now.Card.lacks)
	allGone := len(remaining) == 0

	// Reprinting helps only if it adds a new address. Otherwise, leave it to the vault check to report the servers.
	offlineTooLong := !printed.OfflineSince.IsZero() && now.Time.Sub(printed.OfflineSince) >= maxOffline
	switch {
	case len(now.Card.Servers) > 1 && listed < 2:
		return FewFriends
	case (offlineTooLong || allGone) && hasOtherAddress:
		return ServersOffline
	}
	return ""
}
