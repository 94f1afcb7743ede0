package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// replaceFlags answer the questions that "key replace" would ask.
type replaceFlags struct {
	paperKey string
	password passwordFlags
}

func (a *app) keyReplaceCommand() *cobra.Command {
	var f replaceFlags
	var cancel bool
	cmd := &cobra.Command{
		Use:   "replace",
		Short: "Replace the key, for example after a theft",
		Long: `Replace makes a new key and copies all backups, sealed with the new key. It reads the copy
back, and then erases the old backups. Each target needs room for both until then. Backups
continue in the meantime.

The service finishes what is interrupted, and replaces the key on a disk when you plug it in. Until
then, the old key opens that disk. Without the service, the next "coffer backup" does this. A vault
of other people needs a new invitation.

As long as no target has the new key, you can keep the old one with --cancel.`,
		Example: `  coffer key replace
  coffer key replace --paper-key /media/anna/Stick/new.key
  coffer key replace --vault invitation --password-file new.password`,
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, _ []string) error {
			if cancel {
				return a.cancelReplacement(ctx, m)
			}
			return a.keyReplace(ctx, m, &f)
		}),
	}
	fl := cmd.Flags()
	fl.BoolVar(&cancel, "cancel", false, "keep the old key, and delete the new one")
	fl.StringVar(&f.paperKey, "paper-key", "", "write the new paper key to this new `FILE`")
	f.password.addFile(cmd)
	f.password.addVault(cmd)
	for _, flag := range []string{"paper-key", "password-file", "vault"} {
		cmd.MarkFlagsMutuallyExclusive("cancel", flag)
	}
	return cmd
}

// keyReplaced is the output of "key replace" with --json.
type keyReplaced struct {
	Replaced []string `json:"replaced"`       // targets that have the new key
	Waiting  []string `json:"waiting"`        // targets where the old key still opens something; a later backup finishes them
	Card     string   `json:"card,omitempty"` // the line on the new card, if there is a new password
}

func (a *app) keyReplace(ctx context.Context, m *machine.Machine, f *replaceFlags) error {
	defer func() {
		if ctx.Err() != nil && !a.json { // the user may think that the old key is worthless now
			printFindings(a.err, m.Unfinished())
			if m.CanCancel() {
				a.note("    To keep the old key: coffer key replace --cancel")
			}
		}
	}()
	key, err := m.Ring.Key()
	if err != nil {
		return err
	}
	old, err := keyring.OldKeys(m.Settings.StateDir)
	if err != nil {
		return err
	}
	written := f.paperKey != "" && a.hasPaperKey(f.paperKey, key)
	switch {
	case written && len(old) == 0:
		return hint(usagef(`"%s" contains the key that opens your backups now`, f.paperKey), "If you have just replaced the key, nothing is left to do. For another new key, choose a new file.")
	case !written && (len(old) == 0 || f.paperKey != ""):
		if err := a.beginReplacement(ctx, f, m); err != nil {
			return err
		}
	default:
		a.printText("This finishes the last replacement. For another new key: coffer key replace --paper-key FILE")
	}
	answer, err := a.replaceKeys(ctx, m)
	if f.password.set != nil {
		answer.Card = f.password.set.Card.String()
	}
	return errors.Join(a.answer(answer), err)
}

func (a *app) cancelReplacement(ctx context.Context, m *machine.Machine) error {
	if err := m.CancelReplacement(ctx); err != nil {
		return err
	}
	a.printText("✓ The old key still opens your backups. The new one opens nothing: destroy its paper.")
	answer := keyReplaced{Replaced: []string{}, Waiting: []string{}}
	for _, t := range m.Targets() {
		if !t.NeedsKey() {
			continue
		}
		if err := t.ReplaceKey(ctx, nil); err != nil {
			answer.Waiting = append(answer.Waiting, t.Name)
			a.printText("○ %q contains a part of a copy with the new key. It is erased later.", t.Name)
		}
	}
	return errors.Join(a.answer(answer), a.applied(ctx, m.Settings))
}

// beginReplacement creates a new key, lets the user print it or protect it with a password, and makes this machine use
// it.
func (a *app) beginReplacement(ctx context.Context, f *replaceFlags, m *machine.Machine) error {
	if f.paperKey == "" && f.password.file == "" && !a.interactive() {
		return hint(usagef("what should open the backups if this machine is lost?"), "coffer key replace --paper-key FILE")
	}
	if !slices.ContainsFunc(m.Targets(), func(t *machine.Target) bool { return !errors.Is(t.Replaceable(ctx), machine.ErrHoldsBuckets) }) {
		return fmt.Errorf("%s: %w", m.Targets()[0].Name, machine.ErrHoldsBuckets) // no target would get the new key
	}
	for _, t := range m.Targets() {
		switch t.Kind() {
		case "server":
			a.printText("! A thief may still reach %q, and delete your backups. End the access of the stolen machine there first.", t.Name)
		case "bucket":
			a.printText("! A thief may have the access keys of %q, and delete your backups.\n  Change them at your provider first, then here: coffer target edit %s", t.Name, t.Name)
		}
	}
	next, err := m.NextKey()
	if err != nil {
		return err
	}
	ways, err := a.keepNextKey(ctx, f, m, next)
	if err != nil {
		return err
	}
	if err := m.UseNextKey(next, ways); err != nil {
		return err
	}
	return errors.Join(a.keepPassword(ctx, &f.password, m), a.applied(ctx, m.Settings))
}

// replaceKeys gives the key of this machine to all targets that answer.
func (a *app) replaceKeys(ctx context.Context, m *machine.Machine) (answer keyReplaced, failed error) {
	answer = keyReplaced{Replaced: []string{}, Waiting: []string{}}
	for _, t := range m.Targets() {
		meter := a.meter(t.Name)
		err := t.ReplaceKey(ctx, meter.update)
		meter.stop()
		switch {
		case err == nil:
			answer.Replaced = append(answer.Replaced, t.Name)
			a.printText("✓ %q has the new key.", t.Name)
		case errors.Is(err, machine.ErrLateLists):
			answer.Waiting = append(answer.Waiting, t.Name)
			a.printText("✓ %q has the new key. The old backups there are erased tomorrow, because the drive may list new backups late.", t.Name)
		case errors.Is(err, upstream.ErrUnavailable):
			answer.Waiting = append(answer.Waiting, t.Name)
			a.printText("○ %q does not answer, and still has the old key. It gets the new one when it is back.", t.Name)
		default:
			failed = errors.Join(failed, err)
		}
	}
	// Tell the service about the new key now. Otherwise, its S3 endpoint would use the old key until the next backup.
	if failed = errors.Join(failed, a.applied(ctx, m.Settings)); failed != nil {
		return answer, failed
	}
	done, removed, err := m.ForgetOldKeys(ctx)
	if len(removed) > 0 {
		a.printText(`! The old key still opens the backups at "%s", which this machine no longer uses. Keep it as long as you need them.`, strings.Join(removed, `" and "`))
	} else if done {
		a.printText("✓ This machine no longer needs the old key. Destroy its paper, unless another machine still uses it.")
	}
	var away *client.Unreachable
	if errors.As(err, &away) {
		a.printText("○ The vault does not answer, and still knows the old password, which opens nothing any more. It is deleted later.")
		err = nil
	}
	return answer, err
}

// keepNextKey prints the new key or protects it with a password, as the flags say. Without flags, it does what the user
// has chosen for the old key.
func (a *app) keepNextKey(ctx context.Context, f *replaceFlags, m *machine.Machine, next seal.Key) (ways []keyring.Method, err error) {
	before := func(kind string) bool {
		return f.paperKey == "" && f.password.file == "" && m.Ring.Profile().Has(kind)
	}
	if f.password.file != "" || before(keyring.MethodPassword) {
		if v, err := m.Vault(); err == nil {
			if old, err := m.Ring.Key(); err == nil {
				_ = v.AdmitKey(ctx, old.Bytes()) // otherwise, the vault asks for an invitation
			}
		}
		if f.password.file == "" {
			a.printText("The vault needs a password for the new key, too. It may be the old password.")
		}
		way, err := a.protect(ctx, &f.password, m.Settings, next)
		var refusal *protocol.Refusal
		if errors.As(err, &refusal) {
			return nil, hint(err, `Ask for a new invitation, and save it in a file: coffer key replace --vault FILE`)
		}
		var away *client.Unreachable
		if errors.As(err, &away) {
			return nil, hint(err, "Try later, or use a paper key now: coffer key replace --paper-key FILE")
		}
		if err != nil {
			return nil, err
		}
		ways = append(ways, way)
	}
	switch {
	case f.paperKey != "":
		if err := a.writePaperKey(f.paperKey, m.Settings, next); err != nil {
			return nil, err
		}
		a.printText("! %s opens everything. Move it off this machine.", f.paperKey)
	case before(keyring.MethodPaper):
		err = a.givePaperKey(ctx, m.Settings, next)
	default:
		return ways, nil
	}
	return append(ways, keyring.Method{Kind: keyring.MethodPaper, Since: now()}), err
}
