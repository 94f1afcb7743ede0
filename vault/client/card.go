package client

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"

	"coffer/internal/secret"
	"coffer/vault/protocol"
)

// Card is the credential needed to try a password: server addresses and a code, which the user types in. Invitations
// and pairing codes have the same form.
type Card = protocol.Credential

// The parts of the patterns below.
const (
	codePattern     = `(\w{4}(?:-\w{4}){3})`
	hostCharacter   = `[\pL\pN_.:\[\]-]`
	anyHost         = hostCharacter + `+`
	unambiguousHost = anyHost + `[.:]` + hostCharacter + `*[\pL\pN\]]`
)

var (
	// cardOnLine matches a line on which coffer has printed a card, with or without a label.
	cardOnLine = regexp.MustCompile(`(?m)^(?:.*: )? *(` + anyHost + `(?:,` + anyHost + `)*) +` + codePattern + ` *$`)

	// cardInText matches a card inside a sentence, or wrapped over several lines. Its addresses need a dot or a colon, which
	// tells them from the words before them.
	cardInText = regexp.MustCompile(`(` + unambiguousHost + `(?:,\s*` + unambiguousHost + `)*)\s+` + codePattern + `\b`)

	// mailLink matches the link that a mail program puts after an address.
	mailLink = regexp.MustCompile(` ?<https?://[^\s>]*>`)
)

// errSeveralCards means that a text has more than one valid code with addresses.
var errSeveralCards = errors.New("the text contains several different codes. Keep only the one that you want to use")

// ParseCard parses a card, invitation or pairing code. text is what a user has typed or pasted, or what coffer has printed,
// and may have other text around it.
func ParseCard(text string) (Card, error) {
	text = mailLink.ReplaceAllString(secret.Plain(text), "")
	matches := slices.Concat(cardOnLine.FindAllStringSubmatch(text, -1), cardInText.FindAllStringSubmatch(text, -1))
	if len(matches) == 0 {
		return protocol.ParseCredential(text)
	}

	var found Card
	var mistake error
	for _, match := range matches {
		addresses := strings.Join(strings.Fields(match[1]), "")
		card, err := protocol.ParseCredential(addresses + " " + match[2])
		switch {
		case err != nil:
			mistake = cmp.Or(mistake, err)
		case found.Code != "" && card.Code != found.Code:
			return Card{}, errSeveralCards

		// Both patterns may match the same card, and each may see only some of its addresses.
		case len(card.Address) > len(found.Address):
			found = card
		}
	}
	if found.Code == "" {
		return Card{}, mistake
	}
	return found, nil
}

// IsAddress reports whether text is only the address of a server. A single word does not count, because it may be a
// mistyped code or a password, which must not reach a DNS server or an error message.
func IsAddress(text string) bool {
	_, err := protocol.HostPort(text)
	return err == nil && strings.ContainsAny(text, ".:")
}
