package machine

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/upstream"
	"coffer/vault/client"
)

// VaultClient returns a client for the vault that protects the key of this machine with a password.
func (m *Machine) VaultClient() *client.Client {
	return keyring.Vault(m.Settings.StateDir, m.Ring.State().Own...)
}

// StoreCard stores the card (the vault's address and a secret code) on each connected backup disk, so that a disk and
// the password suffice for recovery; see [Target.MayHoldCard]. StoreCard also calls [Machine.SyncMetadata].
func (m *Machine) StoreCard(ctx context.Context, card client.Card) error {
	return m.RefreshCard(ctx, card, 0)
}

// RefreshCard is like [Machine.StoreCard], but avoids spinning up disks. It skips any disk that was found to be up to
// date within the given duration.
func (m *Machine) RefreshCard(ctx context.Context, card client.Card, maxAge time.Duration) (failed error) {
	for _, t := range m.Targets() {
		if err := saveCard(ctx, t, card, maxAge); err != nil && !errors.Is(err, upstream.ErrUnavailable) {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", t.Name, err))
		}
	}
	return errors.Join(failed, m.SyncMetadata(ctx))
}

// cardChecksum returns a checksum of the card's secret code. It is saved in [State.CardChecksum] to remember which card a disk
// holds.
func cardChecksum(card client.Card) uint32 { return crc32.ChecksumIEEE([]byte(card.Code)) }

// DisksSuffice reports whether the owner needs no copy of the card, because all targets are disks and coffer stores the card
// on them. Any other target never gets the card, and may be all that is left after a theft. It uses no network.
func (m *Machine) DisksSuffice(card client.Card) bool {
	holds := func(t *Target) bool { return t.State().CardChecksum == cardChecksum(card) }
	needsCopy := func(t *Target) bool { return !t.MayHoldCard() }
	return slices.ContainsFunc(m.Targets(), holds) && !slices.ContainsFunc(m.Targets(), needsCopy)
}

// saveCard stores the card (the vault's address and a secret code) on target t, if t may hold it or already
// has one. It skips a disk that was found to be up to date within the given duration.
func saveCard(ctx context.Context, t *Target, card client.Card, maxAge time.Duration) error {
	state := t.State()
	forbidden := t.URL != "" || t.Machine.Settings.Vault.SeparateCard
	isCurrent := state.CardChecksum == cardChecksum(card) && state.CardAddress == card.Address
	checkedRecently := isCurrent && time.Since(time.Unix(state.CardCheckedAt, 0)).Abs() < maxAge
	if forbidden || checkedRecently || (state.CardChecksum == 0 && !IsLocal(t.Target)) {
		return nil
	}

	repo, err := t.BackupKeys().NewestBackend(ctx)
	if err != nil {
		return err
	}

	// A disk that has the card may have become a network share. It is certain to be uploaded then, so remove it as soon as
	// the owner has a paper key to fall back on.
	if !IsLocal(t.Target) && t.Machine.Ring.Profile().Has(keyring.MethodPaper) {
		return deleteCard(ctx, t)
	}

	// After a recovery, the state does not say whether the folder has a card.
	if state.CardChecksum == 0 && !t.MayHoldCard() {
		if has, err := keyring.HasCard(ctx, repo); !has {
			return err
		}
	}
	if err := keyring.SaveCard(ctx, repo, card, action.Recover.String()); err != nil {
		return err
	}
	return t.Update(func(s *State) {
		s.CardChecksum = cardChecksum(card)
		s.CardAddress = card.Address
		s.CardCheckedAt = time.Now().Unix()
	})
}

// hasOutdatedCard reports whether the disk has a card that no longer works, because its code was replaced or it lists none
// of the servers on the current card.
func (s State) hasOutdatedCard(current client.Card) bool {
	isCurrent := func(server string) bool { return slices.Contains(strings.Split(current.Address, ","), server) }
	hasMoved := s.CardAddress != "" && !slices.ContainsFunc(strings.Split(s.CardAddress, ","), isCurrent)
	return s.CardChecksum != 0 && (s.CardChecksum != cardChecksum(current) || hasMoved)
}

// CardOnDisk is a copy of the card on a backup disk.
type CardOnDisk struct {
	Target   string
	Outdated bool
}

// CardsOnDisks lists the backup disks that hold a card (the vault's address and a secret code). The argument is the current
// card. It reads only local state, and returns nothing if the configuration forbids storing cards on disks.
func (m *Machine) CardsOnDisks(card client.Card) (all []CardOnDisk) {
	for _, t := range m.Targets() {
		if s := t.State(); t.URL == "" && s.CardChecksum != 0 && !m.Settings.Vault.SeparateCard {
			all = append(all, CardOnDisk{Target: t.Name, Outdated: s.hasOutdatedCard(card)})
		}
	}
	return all
}

// OutdatedCards warns about each of the [Machine.CardsOnDisks] that is outdated.
func (m *Machine) OutdatedCards(card client.Card) (found problem.List) {
	for _, disk := range m.CardsOnDisks(card) {
		if disk.Outdated {
			found.Warn(problem.Vault, advice.Do("Plug it in. If it is lost", action.RemoveTarget.For(disk.Target)),
				"%q still has the old card", disk.Target)
		}
	}
	return found
}

// Card returns the card, that is, the vault address and secret code needed to recover with a password. It also stores
// the card on connected backup disks, leaving offline disks to the hourly check. If renew is set, Card issues a new
// card, which invalidates the old one.
func (m *Machine) Card(ctx context.Context, renew bool) (client.Card, error) {
	v := m.VaultClient()
	card, err := v.Card(ctx, renew)
	if err != nil {
		return client.Card{}, err
	}
	if err := m.StoreCard(ctx, card); err != nil {
		m.Log.Warn("the card was not stored on every disk", zap.Error(err))
	}
	return card, nil
}
