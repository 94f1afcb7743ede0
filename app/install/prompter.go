package install

import (
	"context"
	"errors"
	"fmt"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine/catalog"
)

// prompter is the [recovery.Prompter] that asks the user. If it may not, it decides by itself and notes a gap.
type prompter struct {
	run     *recoveryRun
	session *op.Session
	gaps    []report.Gap // one for each question that nobody could answer
}

// PreferUntrusted asks whether to recover from a snapshot that is more recent but encrypted with an old
// key. The owner may have kept using that key, or an attacker may have forged the snapshot. The alternative is the
// latest snapshot with the newest key.
//
// It returns true if the user picks the old-key snapshot. In non-interactive mode, it notes a gap and returns
// false.
func (p *prompter) PreferUntrusted(ctx context.Context, last, oldKeySnapshot *snapshot.Snapshot) (bool, error) {
	if !p.run.mayPrompt {
		restore := action.RestoreBackup.For(oldKeySnapshot.Source, oldKeySnapshot.ID)
		if !last.Continues(oldKeySnapshot) {
			// It comes from another successor of the old machine, so this machine does not inherit it.
			restore = restore.With(action.From(catalog.LongName(oldKeySnapshot)))
		}
		p.gaps = append(p.gaps, report.Gap{
			Kind: report.Unconfirmed,
			Text: fmt.Sprintf("A backup of %s from %s has an older key, so it was not used.",
				oldKeySnapshot.Source, op.FormatTime(oldKeySnapshot.Time)),
			Hint: advice.Do("If it is yours", restore).
				Do("Other folders may have such backups. To list them", action.ShowHistory),
		})
		return false, nil
	}

	describe := func(value string, snap *snapshot.Snapshot) ask.Choice {
		detail := human.Size(snap.Stats.Bytes) + " in " + snap.Source
		return ask.Choice{Value: value, Name: "The backup from " + op.FormatTime(snap.Time), Detail: detail, Icon: "computer"}
	}
	doubtful := describe("older key", oldKeySnapshot)
	doubtful.Warning = "with an older key"

	value, err := p.session.Pick(ctx, fmt.Sprintf("There are two newest backups of %q. Which one is yours?", last.Host),
		"Choose the backup with the older key only if you still used this computer at that time.",
		describe("newest key", last), doubtful)
	return value == doubtful.Value, err
}

// ConfirmOldKey asks whether to trust the latest snapshot, which uses an older key than the one the user
// entered. Anyone with the old key could have forged that snapshot. It returns nil if the snapshot should be used. In
// non-interactive mode, it accepts the snapshot and adds a gap.
func (p *prompter) ConfirmOldKey(ctx context.Context, last *snapshot.Snapshot) error {
	doubt := report.Gap{
		Kind: report.Unconfirmed,
		Text: fmt.Sprintf("The last backup here is from %s and has an older key than yours.", op.FormatTime(last.Time)),
		Hint: advice.Say("Anyone with that key may have written its files and settings."),
	}
	if !p.run.mayPrompt {
		p.gaps = append(p.gaps, doubt)
		return nil
	}

	if sure, err := p.session.ConfirmRisky(ctx, "Use this backup", "Stop the recovery", "Is this backup yours?\n"+doubt.Text+" "+doubt.Hint.Line()); sure || err != nil {
		return err
	}
	return errhint.Do(errors.New("nothing was recovered"),
		"Specify a time when only you had the old key", p.run.command.With(action.AsOf("TIME")))
}

func (p *prompter) SupplyAccessKey(ctx context.Context, t *config.Target) (bool, error) {
	return p.run.supplyAccessKey(ctx, p.session, t)
}

func (p *prompter) SupplyCA(t *config.Target) error { return p.run.connector.ApplyCA(p.session, t) }
