package machine

import (
	"context"
	"errors"
	"fmt"
	"os"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/problem"
	"coffer/keyring"
)

// This file decides which targets hold the card. Whoever has the card can use up the ten guesses, so it must not reach a
// storage provider. Sync programs need not leave a trace in the folders that they upload, so any folder on the home folder's
// disk may do that.

// MayHoldCard reports whether coffer stores the card at t: on a local disk other than the home folder's, unless the settings
// forbid it. An unplugged disk counts as such a disk. MayHoldCard does not access network shares.
func (t *Target) MayHoldCard() bool {
	return !t.Machine.Settings.Vault.SeparateCard && IsLocal(t.Target) && !t.mayBeSynced()
}

// mayBeSynced reports whether the folder of a local target is present, and in a place that sync programs usually upload.
func (t *Target) mayBeSynced() bool {
	dir := t.Dir()
	if dir == "" {
		return false
	}

	// In a container, only the state directory is on a disk of the host. For root, the users' folders count as well.
	home, _ := os.UserHomeDir() // without a home folder, the state directory stands in for it
	_, inSomeHome := config.Within("/home", dir)
	besideHome := (inSomeHome && t.Disk == "") || !disk.IsSeparate(dir, home, t.Machine.Settings.StateDir)

	// An empty mount point says nothing about the disk that belongs there.
	return besideHome && HasBackups(dir)
}

// hasExposedCard reports whether t holds a card although it would not get one today.
func (t *Target) hasExposedCard() bool {
	return t.URL == "" && t.State().CardChecksum != 0 && !t.Machine.Settings.Vault.SeparateCard && !t.MayHoldCard()
}

// ExposedCards returns a failure for each folder that holds the card although it may be uploaded. coffer keeps such a card up
// to date, because it may be the owner's only one, until [Machine.RemoveExposedCards] is called.
func (m *Machine) ExposedCards() (found problem.List) {
	for _, t := range m.Targets() {
		if t.hasExposedCard() {
			found.Fail(problem.Vault,
				fmt.Errorf("your card is stored in %q, from where a sync program could upload it", t.Name),
				advice.Do("Keep a copy of your own, and coffer removes it there", action.PrintCard))
		}
	}
	return found
}

// RemoveExposedCards deletes the cards that [Machine.ExposedCards] reports, and returns the names of their targets. Call it only
// once the owner has another copy of the current card.
func (m *Machine) RemoveExposedCards(ctx context.Context) (removed []string, failed error) {
	for _, t := range m.Targets() {
		if !t.hasExposedCard() {
			continue
		}
		if err := deleteCard(ctx, t); err != nil {
			failed = errors.Join(failed, fmt.Errorf("removing your card from %q: %w", t.Name, err))
			continue
		}
		removed = append(removed, t.Name)
	}
	return removed, failed
}

// deleteCard deletes the card of the newest key from t.
func deleteCard(ctx context.Context, t *Target) error {
	repo, err := t.BackupKeys().NewestBackend(ctx)
	if err != nil {
		return err
	}
	if err := keyring.DeleteCard(ctx, repo); err != nil {
		return err
	}
	return t.Update(func(s *State) { s.CardChecksum = 0 })
}
