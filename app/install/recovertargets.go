package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/app/getkey"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/setup"
	"coffer/seal"
)

// foundBackups is the result of [recoveryRun.findBackups].
type foundBackups struct {
	targets    []config.Target
	fromVault  []config.Target // the targets from the vault's metadata
	withoutKey []config.Target // buckets in that metadata for which the user has no access key; they are not in targets
	keys       []seal.Key      // they open the first target
}

// findBackups locates the targets and obtains their keys. A vault returns more targets along with the key.
func (r *recoveryRun) findBackups(ctx context.Context, s *op.Session, onDisk diskAnswer) (found foundBackups, err error) {
	s.ShowStatus("Looking for your backups")
	d := &getkey.Dialog{FirstAnswer: onDisk.typed}
	candidates, isClear, err := r.locate(ctx, s, onDisk, d)
	if err != nil {
		return found, err
	}
	if found.keys, err = r.getKeys(ctx, s, d); err != nil {
		return found, err
	}
	if found.fromVault, found.withoutKey, err = r.targetsOfMetadata(ctx, s, candidates); err != nil {
		return found, err
	}
	candidates = slices.Concat(candidates, found.fromVault)

	// Test the keys now, so that a wrong key fails before the next question.
	s.ShowStatus("Looking for your backups")
	first, err := r.firstOpened(ctx, s, candidates, isClear, found.keys)
	if err != nil {
		return found, err
	}
	found.targets = slices.Insert(slices.DeleteFunc(candidates, first.SameAddress), 0, first)
	return found, nil
}

// locate returns the targets that may hold the backups, and gives d their public files, which may include the card that a
// password needs. isClear means that the user can only mean the one that it returns.
func (r *recoveryRun) locate(
	ctx context.Context, s *op.Session, onDisk diskAnswer, d *getkey.Dialog,
) (candidates []config.Target, isClear bool, err error) {
	named := cmp.Or(r.foundTarget, onDisk.target)
	if candidates, err = r.findTargets(ctx, s, named); err != nil {
		return nil, false, err
	}

	isNamed := r.Target != "" || named != nil
	onDisks := len(candidates) > 0 && r.Password.Card == "" && !onDisk.elsewhere
	isOneStorage := (isNamed || onDisks) && setup.SameStorage(candidates[0], candidates[len(candidates)-1])
	isClear = isOneStorage && len(candidates) == 1
	if isClear {
		candidates[0], d.Public, err = r.chooseBackups(ctx, s, candidates)
	} else {
		r.inspectTargets(ctx, s, candidates, d)
	}
	if isOneStorage {
		d.Verify = func(key seal.Key) error {
			_, _, err := r.firstUnlockable(ctx, s, candidates, key)
			return err
		}
	}
	return candidates, isClear, err
}

// firstOpened returns the first of the candidates that the keys open. isClear is the result of [recoveryRun.locate].
func (r *recoveryRun) firstOpened(
	ctx context.Context, s *op.Session, candidates []config.Target, isClear bool, keys []seal.Key,
) (config.Target, error) {
	if isClear {
		// A key from the vault may be meant for one of the other targets, unless --target names this one.
		_, err := r.inspectNamedTarget(ctx, s, candidates[0], keys...)
		mayTryOthers := r.password.Recovered != nil && r.Target == "" && r.mayPrompt
		if err == nil || !mayTryOthers {
			return candidates[0], err
		}
	}
	first, _, err := r.chooseBackups(ctx, s, candidates, keys...)
	return first, err
}

// targetsOfMetadata returns the additional backup targets learned from a recovery by password. The vault sends their
// addresses along with the key. Known targets are omitted, and the result is nil if no vault was used. S3 credentials
// are saved to files, except in a read-only session.
func (r *recoveryRun) targetsOfMetadata(
	ctx context.Context, s *op.Session, known []config.Target,
) (usable, withoutKey []config.Target, err error) {
	if r.password.Recovered == nil {
		return nil, nil, nil
	}
	listed, err := machine.TargetsOfMetadata(r.password.Recovered.Metadata, known...)
	if err != nil {
		return nil, nil, err
	}

	for _, t := range listed {
		if err := r.connector.ApplyLoginIfNeeded(ctx, s, &t); err != nil {
			return nil, nil, err
		}

		switch keys := t.Keys; {
		case keys == nil:
		case keys.Access == "":
			t.Keys = nil
			supplied, err := r.supplyAccessKey(ctx, s, &t)
			if err != nil {
				return nil, nil, err
			}
			if !supplied {
				withoutKey = append(withoutKey, t)
				continue
			}
		case !r.connector.ReadOnly:
			t.Keys = nil
			if err := machine.SaveAccessKeys(s.ConfigFile, &t, keys.Access, keys.Secret); err != nil {
				return nil, nil, fmt.Errorf("saving the access key of %q: %w", t.Name, err)
			}
		}
		usable = append(usable, t)
	}

	if len(usable)+len(known) == 0 && len(withoutKey) > 0 && !r.mayPrompt {
		err := op.Usagef("your backups are at %s, which needs an access key", withoutKey[0].URL)
		return nil, nil, errhint.With(err, "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.")
	}
	return usable, withoutKey, nil
}

// supplyAccessKey fills in missing S3 credentials for the bucket t during a recovery, and reports whether it found any.
// It prompts for them or, in non-interactive mode, reads the environment. Answers are cached in r.
func (r *recoveryRun) supplyAccessKey(ctx context.Context, s *op.Session, t *config.Target) (supplied bool, err error) {
	keys, answered := r.accessKeys[t.URL]
	if !answered {
		if keys, err = targets.AskMissingKey(ctx, s, *t, r.mayPrompt); err != nil {
			return false, err
		}
		if r.accessKeys == nil {
			r.accessKeys = make(map[string]*config.AccessKeys)
		}
		r.accessKeys[t.URL] = keys
	}

	switch {
	case keys == nil:
		return !r.mayPrompt && targets.ShareCredentialsFile(ctx, s, t, r.Target), nil
	case r.connector.ReadOnly:
		t.Keys = keys
		return true, nil
	}
	return true, machine.SaveAccessKeys(s.ConfigFile, t, keys.Access, keys.Secret)
}

// findTargets returns the targets that may hold the user's backups. It searches the location of the given target or,
// if that is nil, the address in r.Target. If neither is set, it searches all connected disks.
func (r *recoveryRun) findTargets(ctx context.Context, s *op.Session, named *config.Target) ([]config.Target, error) {
	if named != nil {
		return r.findTargetsAt(ctx, s, *named)
	}
	if r.Target != "" {
		t, err := r.connector.Resolve(ctx, s, r.Target, config.Lock{}, r.mayPrompt)
		if err != nil {
			return nil, err
		}
		return r.findTargetsAt(ctx, s, t)
	}
	disks, _, err := setup.FindOnDisks()
	return disks, err
}

// chooseBackups returns the first of the targets that holds backups, along with its public key files. If keys are
// given, only a target that they unlock qualifies. If no target qualifies, chooseBackups asks the user for another
// location, or fails if --target was given or it cannot prompt.
func (r *recoveryRun) chooseBackups(ctx context.Context, s *op.Session, candidates []config.Target, keys ...seal.Key) (
	chosen config.Target, public keyring.Public, err error,
) {
	choose := func(among []config.Target) (err error) {
		if chosen, public, err = r.firstUnlockable(ctx, s, among, keys...); err != nil {
			return err
		}
		s.Note("Found backups%s on %q.", public.Profile.OfHost(), chosen.Name)
		return nil
	}
	accept := func(t config.Target) error {
		there, err := r.findTargetsAt(ctx, s, t)
		if err != nil {
			return err
		}
		if len(there) > 1 && len(keys) == 0 {
			return errhint.With(errors.New("several people have backups there"),
				"Choose the folder listed on your recovery sheet, or start over with this target.")
		}
		return choose(there)
	}

	var failed error
	if len(candidates) > 0 {
		if failed = choose(candidates); failed == nil {
			return chosen, public, nil
		}
	}
	if r.Target != "" || !r.mayPrompt || ctx.Err() != nil {
		return chosen, public, cmp.Or(failed,
			errhint.Do(op.Usagef("where are the backups?"), "", r.command.With(action.Target("PLACE"))))
	}

	if failed != nil {
		s.TellError(failed)
	}
	err = r.connector.Ask(ctx, s, "Where are your backups?", targets.DiskMenu{}, accept)
	return chosen, public, err
}

// inspectNamedTarget is like [targets.Connector.Inspect] but adds the target's name to errors.
func (r *recoveryRun) inspectNamedTarget(
	ctx context.Context, s *op.Session, target config.Target, keys ...seal.Key,
) (keyring.Public, error) {
	public, err := r.connector.Inspect(ctx, s, target, keys...)
	if err != nil {
		return public, fmt.Errorf("%s: %w", target.Name, err)
	}
	return public, nil
}
