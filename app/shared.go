package app

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/keyring/getkey"
	"coffer/machine"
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

// folderOf returns the name of the folder that holds t on a disk or bucket shared with other people.
func folderOf(t config.Target) string { return path.Base(filepath.ToSlash(t.Path) + t.URL) }

// noteSharing reports that a new target is next to the backups of someone else.
func (a *App) noteSharing(t config.Target, hint advice.Hint) {
	text := fmt.Sprintf("%q also has backups with another key, which stay as they are. Yours go to the folder %q.",
		t.Name, folderOf(t))
	a.tell(ask.Info, text, hint)
}

func (a *App) warnOfSharedCard(t *machine.Target) {
	if setup.SharesCard(t) {
		a.tell(ask.Warning, fmt.Sprintf("Your card is stored on %q, so anyone who shares it can use up "+
			"the ten tries of your password.", t.Name), advice.Say("Keep your recovery sheet, which works regardless."))
	}
}

// findTargetsAt returns all targets on the disk, bucket or server that t points to. It fails only if that storage is
// offline; other errors are ignored because opening t later reports them more clearly.
func (r *recovery) findTargetsAt(ctx context.Context, a *App, t config.Target) ([]config.Target, error) {
	all, err := setup.FindAt(ctx, a.ConfigFile, t, r.connector.AsOf)
	if errors.Is(err, upstream.ErrUnavailable) {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	return all, nil
}

// firstUnlockable returns the first target that holds backups. If keys are given, one of them must also unlock the
// target.
//
// If no target qualifies, it returns the error for targets[0]. That error also carries the advice for the
// other targets on the same disk or bucket, since any of them may be the user's.
func (r *recovery) firstUnlockable(
	ctx context.Context, a *App, targets []config.Target, keys ...seal.Key,
) (_ config.Target, _ keyring.Public, failed error) {
	for _, t := range targets {
		public, err := r.inspectNamedTarget(ctx, a, t, keys...)
		switch hint := errhint.Of(err); {
		case err == nil:
			return t, public, nil
		case failed == nil:
			failed = err
		case setup.SameStorage(t, targets[0]) && hint.String() != errhint.Of(failed).String():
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
func (r *recovery) inspectTargets(ctx context.Context, a *App, targets []config.Target, d *getkey.Dialog) {
	var cards []getkey.OwnedCard
	shared := false
	for i, t := range targets {
		isNeighbour := func(other config.Target) bool { return setup.SameStorage(t, other) }
		shared = shared || slices.ContainsFunc(targets[:i], isNeighbour)

		// Ignore a failing target, because other unlock methods remain.
		found, _ := r.connector.inspectTarget(ctx, a, t)
		d.Kits = append(d.Kits, found.Kits...)
		isKnown := func(c getkey.OwnedCard) bool { return c.Code == found.Card.Code }
		if found.Card != nil && !slices.ContainsFunc(cards, isKnown) {
			where := fmt.Sprintf("the folder %q on %q", folderOf(t), t.Name)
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
func (r *recovery) namedCard(cards []getkey.OwnedCard) (*client.Card, error) {
	var named []client.Card
	var hint advice.Hint
	for _, c := range cards {
		hint = hint.Do("For the card in "+c.Where, r.command.With(action.From(c.Host), action.PasswordFile("FILE")))
		if r.From != "" && r.From == c.Host {
			named = append(named, c.Card)
		}
	}

	if len(named) != 1 {
		return nil, errhint.Advise(Usagef("several people share this disk, so whose password is this?"),
			hint.Do("Or use your own card", r.command.With(action.Card("FILE"), action.PasswordFile("FILE"))))
	}
	return &named[0], nil
}
