// Package sheet knows what the owner's recovery sheet says, and when that is no longer enough.
//
// The sheet has one page for the key, and one for the card. When the owner has confirmed a page, its facts are recorded
// in the state folder. [Stale] compares them with the present.
package sheet

import (
	"slices"
	"time"
)

// Printed contains the pages that the owner has confirmed on this machine.
type Printed struct {
	// Keys has one page for each key, the last confirmed one at the end. A new key is on paper before it is in use.
	Keys []Page `json:"keys,omitempty"`

	Card Page `json:"card,omitzero"`
}

// key returns the page of the key with this ID, or the zero page.
func (p Printed) key(id string) Page {
	if i := slices.IndexFunc(p.Keys, func(page Page) bool { return page.ID == id }); i >= 0 {
		return p.Keys[i]
	}
	return Page{}
}

// Present contains the pages that coffer would print now.
type Present struct {
	Time     time.Time
	Key      Page
	Card     Page // zero if this machine knows no card
	HasPaper bool // the owner has put the key on paper, perhaps on another machine
}

// Reason ends the sentence "Print a new recovery sheet, because". It is empty if a page is still true.
type Reason string

// The reasons for a new page, the most urgent first.
const (
	NewKey     Reason = "it must show your present key"
	NewCard    Reason = "it must show your present card"
	Moved      Reason = "your backups have moved"
	NotOnline  Reason = "it does not name your online storage"
	FewFriends Reason = "it names too few of your friends"
	NoAnswer   Reason = "no server answers at its addresses"
)

// Reasons is the result of [Stale].
type Reasons struct {
	Key, Card Reason

	// Missing means that no page has the present key or card. So nothing may open the backups if this machine is lost.
	Missing bool
}

// longestSilence is how long no server may answer at the addresses on the card.
const longestSilence = 30 * 24 * time.Hour

// Stale says why each page must be printed again. It depends on nothing but its arguments.
func Stale(printed Printed, now Present) Reasons {
	key := printed.key(now.Key.ID)
	hasKey := key.ID != ""
	usesCard := now.Card.ID != ""
	hasCard := usesCard && printed.Card.ID == now.Card.ID
	r := Reasons{Missing: !hasKey && !hasCard}

	switch {
	case hasCard:
		r.Card = staleCard(printed.Card, now)
	case usesCard:
		r.Card = NewCard
	}

	// A paper key that this machine has not seen is no reason while the card is good. Another machine has confirmed it.
	switch onlyPassword := usesCard && !now.HasPaper; {
	case onlyPassword:
	case hasKey:
		r.Key = staleTargets(key.Targets, now.Key.Targets)
	case r.Missing:
		r.Key = NewKey
	}
	return r
}

// staleTargets judges the targets on a page. One target is enough, because its backups name the others. But a fire can
// take all disks, so one of them must be online if possible.
func staleTargets(printed, now []PrintedTarget) Reason {
	isPrinted := func(p PrintedTarget) bool { return slices.Contains(printed, p) }
	online := slices.DeleteFunc(slices.Clone(now), func(p PrintedTarget) bool { return !p.Online })
	switch {
	case len(printed) > 0 && len(now) > 0 && !slices.ContainsFunc(now, isPrinted):
		return Moved
	case len(online) > 0 && !slices.ContainsFunc(online, isPrinted):
		return NotOnline
	}
	return ""
}

// staleCard judges a page that has the present card.
func staleCard(printed Page, now Present) Reason {
	if reason := staleTargets(printed.Targets, now.Card.Targets); reason != "" {
		return reason
	}

	// named counts the present servers that the page names. The page must name two of them, if there are that many.
	named := 0
	hasOtherAddress := false
	for _, s := range now.Card.Servers {
		if slices.ContainsFunc(printed.Servers, s.same) {
			named++
		}
		hasOtherAddress = hasOtherAddress || !printed.hasAddress(s.Address)
	}

	// A server that has left the vault, or was replaced, does not come back. So there is nothing to wait for.
	remaining := slices.DeleteFunc(slices.Clone(printed.Servers), now.Card.lacks)
	allGone := len(remaining) == 0

	// If a new page had no other address, it would not help. The check of the vault reports such servers.
	isSilent := !printed.Silent.IsZero() && now.Time.Sub(printed.Silent) >= longestSilence
	switch {
	case len(now.Card.Servers) > 1 && named < 2:
		return FewFriends
	case (isSilent || allGone) && hasOtherAddress:
		return NoAnswer
	}
	return ""
}
