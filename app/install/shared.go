package install

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/app/getkey"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
)

// errNotReplacement ends a recovery before it has changed anything, because the user wants a setup instead.
var errNotReplacement = errors.New("this computer does not replace another")

var choiceNotReplacement = ask.Choice{
	Value:  "none",
	Name:   "This computer does not replace another",
	Detail: "It gets backups and a key of its own.",
	Icon:   "computer",
	Rare:   true,
}

// findTargetsAt returns all targets on the disk, bucket or server that t points to. It fails only if that storage is
// offline; other errors are ignored because opening t later reports them more clearly.
func (r *recoveryRun) findTargetsAt(ctx context.Context, s *op.Session, t config.Target) ([]config.Target, error) {
	all, err := setup.FindAt(ctx, s.ConfigFile, t, r.connector.AsOf)
	if errors.Is(err, upstream.ErrUnavailable) {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	return all, nil
}

// firstUnlockable returns the first target that holds backups. If keys are given, one of them must also unlock the
// target.
//
// If no target qualifies, it returns the error for candidates[0]. That error also carries the advice for the
// other targets on the same disk or bucket, since any of them may be the user's.
func (r *recoveryRun) firstUnlockable(
	ctx context.Context, s *op.Session, candidates []config.Target, keys ...seal.Key,
) (_ config.Target, _ keyring.Public, failed error) {
	for _, t := range candidates {
		public, err := r.inspectNamedTarget(ctx, s, t, keys...)
		switch hint := errhint.Of(err); {
		case err == nil:
			return t, public, nil
		case failed == nil:
			failed = err
		case setup.SameStorage(t, candidates[0]) && hint.String() != errhint.Of(failed).String():
			failed = errhint.Advise(failed, errhint.Of(failed).Then(hint))
		}
	}
	return config.Target{}, keyring.Public{}, failed
}

// inspectTargets reads the recovery files stored on the targets into d. These files are needed to unlock the backups with a
// password or with the sheets printed for heirs.
//
// For a password, the file is a recovery card, and the wrong card wastes a guess. A card is therefore preselected only
// if all cards agree. On a disk shared by several people, the user must choose.
func (r *recoveryRun) inspectTargets(ctx context.Context, s *op.Session, candidates []config.Target, d *getkey.Dialog) {
	var cards []getkey.OwnedCard
	shared := false
	for i, t := range candidates {
		isNeighbour := func(other config.Target) bool { return setup.SameStorage(t, other) }
		shared = shared || slices.ContainsFunc(candidates[:i], isNeighbour)

		// Ignore a failing target, because other unlock methods remain.
		found, _ := r.connector.Inspect(ctx, s, t)
		d.Kits = append(d.Kits, found.Kits...)
		isKnown := func(c getkey.OwnedCard) bool { return c.Code == found.Card.Code }
		if found.Card != nil && !slices.ContainsFunc(cards, isKnown) {
			where := fmt.Sprintf("the folder %q on %q", targets.FolderOf(t), t.Name)
			cards = append(cards, getkey.OwnedCard{Card: *found.Card, Host: found.Profile.Host, Where: where})
		}
	}

	if shared {
		d.SharedCards = cards
	} else if len(cards) == 1 {
		d.Card = &cards[0].Card
	}
}

// namedCard selects, among the recovery cards on a shared disk, the card of the machine named by --from. It fails
// unless exactly one card matches.
func (r *recoveryRun) namedCard(cards []getkey.OwnedCard) (*client.Card, error) {
	var named []client.Card
	var hint advice.Hint
	for _, c := range cards {
		hint = hint.Do("For the card in "+c.Where, r.command.With(action.From(c.Host), action.PasswordFile("FILE")))
		if r.From != "" && r.From == c.Host {
			named = append(named, c.Card)
		}
	}

	if len(named) != 1 {
		return nil, errhint.Advise(op.Usagef("several people share this disk, so whose password is this?"),
			hint.Do("Or use your own card", r.command.With(action.Card("FILE"), action.PasswordFile("FILE"))))
	}
	return &named[0], nil
}
