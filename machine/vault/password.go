package vault

import (
	"context"
	"errors"
	"sync"

	"coffer/keyring"
	"coffer/machine"
	"coffer/vault/client"
)

// Tries remembers the wrong passwords that were typed on this machine. Otherwise, [KeyByPassword] would warn
// that somebody else has used the card.
type Tries struct {
	mu   sync.Mutex // held during a try
	card client.Card
	at   *client.Recovery
}

// KeyByPassword gets the key from the vault. line is the text on the card. If it is empty, KeyByPassword reads the card
// from a disk.
func KeyByPassword(ctx context.Context, m *machine.Machine, tries *Tries, line, password string) (*client.Recovered, error) {
	if keyring.IsPaperLine(password) {
		return nil, errors.New("this is a line of your paper key, not the password; no try was counted")
	}
	var card client.Card
	var err error
	if line != "" {
		card, err = client.ParseCard(line)
	} else {
		card, err = cardOnDisk(ctx, m)
	}
	if err != nil {
		return nil, err
	}
	tries.mu.Lock()
	defer tries.mu.Unlock()
	if tries.at == nil || tries.card != card {
		found, err := client.Find(ctx, card)
		if err != nil {
			return nil, err
		}
		tries.card, tries.at = card, found
	}
	got, err := tries.at.Try(ctx, password)
	if err == nil {
		tries.at = nil // it contains the password
	}
	return got, err
}

// cardOnDisk reads the card next to the backups on a disk.
func cardOnDisk(ctx context.Context, m *machine.Machine) (client.Card, error) {
	for _, t := range m.Targets() {
		if t.URL != "" {
			continue
		}
		if card, err := keyring.FindCard(ctx, t.Bucket()); err == nil {
			return card, nil
		}
	}
	return client.Card{}, errors.New("no disk with your card is plugged in; enter the line on your card")
}
