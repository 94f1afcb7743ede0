// Package vault is this machine's use of the vault: it gets the key with the password, keeps the card and the metadata
// up to date, and explains the state of the friends' servers.
package vault

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"go.uber.org/zap"

	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/upstream"
	"coffer/vault/client"
)

// VaultClient returns the access to the vault.
func VaultClient(m *machine.Machine) *client.Client {
	return keyring.Vault(m.Settings.StateDir, m.Ring.State().Own...)
}

// KeepCard stores the card on each connected disk, unless the settings forbid it. It also calls [KeepMetadata].
func KeepCard(ctx context.Context, m *machine.Machine, card client.Card) error {
	return keepCard(ctx, m, card, 0)
}

// keepCard does not wake a disk that had the card less than trust ago.
func keepCard(ctx context.Context, m *machine.Machine, card client.Card, trust time.Duration) (failed error) {
	for _, t := range m.Targets() {
		if err := saveCard(ctx, t, card, trust); err != nil && !errors.Is(err, upstream.ErrUnavailable) {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", t.Name, err))
		}
	}
	return errors.Join(failed, KeepMetadata(ctx, m))
}

func cardSum(card client.Card) uint32 { return crc32.ChecksumIEEE([]byte(card.Code)) }

// saveCard stores the card on a disk, unless the settings forbid it.
func saveCard(ctx context.Context, t *machine.Target, card client.Card, trust time.Duration) error {
	if s := t.State(); t.URL != "" || t.Machine.Settings.Vault.CardApart || s.Card == cardSum(card) && time.Since(time.Unix(s.CardSeen, 0)).Abs() < trust {
		return nil
	}
	repo, err := t.NewestFolder(ctx)
	if err == nil {
		err = keyring.SaveCard(ctx, repo, card)
	}
	if err != nil {
		return err
	}
	return t.Update(func(s *machine.State) { s.Card, s.CardSeen = cardSum(card), time.Now().Unix() })
}

// OldCards returns a warning for each disk that has another card than this one.
func OldCards(m *machine.Machine, card client.Card) []machine.Finding {
	f := &vaultFindings{Machine: m}
	for _, t := range m.Targets() {
		if sum := t.State().Card; sum != 0 && sum != cardSum(card) && !m.Settings.Vault.CardApart {
			f.Warn("vault", "Plug it in. If it is lost: coffer target remove "+human.ShellWord(t.Name), "%q still has the old card", t.Name)
		}
	}
	return f.Findings
}

// Card returns the card, and stores it on connected disks. The hourly check stores it on the others. If renew is set,
// Card makes a new card, and the old one stops working.
func Card(ctx context.Context, m *machine.Machine, renew bool) (client.Card, error) {
	v := VaultClient(m)
	card, err := v.Card(ctx, renew)
	if err != nil {
		return client.Card{}, err
	}
	if err := KeepCard(ctx, m, card); err != nil {
		m.Log.Warn("the card was not stored on every disk", zap.Error(err))
	}
	return card, nil
}
