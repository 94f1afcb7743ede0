package checkup

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/coverage"
	"coffer/machine/sheet"
	"coffer/vault/client"
)

// The kinds of problems that only this package reports.
const (
	KindBucket       problem.Kind = "bucket"      // a bucket's lifecycle rules waste space or endanger backups
	KindSilentChange problem.Kind = "differed"    // a file has changed but kept its size and timestamp
	KindDisk         problem.Kind = "disk"        // a target's disk is a poor place for backups
	KindLock         problem.Kind = "lock"        // backups are not locked against deletion
	KindMaintenance  problem.Kind = "maintenance" // an operation holds the maintenance lock
	KindReread       problem.Kind = "reread"      // rereading all unchanged files takes too long
	KindSecrets      problem.Kind = "secrets"     // others can access a secret file
	KindSpace        problem.Kind = "disk space"  // there is little room for coffer's state or cache
	KindSwap         problem.Kind = "swap"        // swap may not be encrypted
	KindTarget       problem.Kind = "target"      // a test write to a target has failed, or its clock is wrong
)

// checks lists every check of the machine. To add one, add an entry here and write its function below. The status, the
// web UI, the notifications and the metrics then show its problems.
var checks = []check{
	{anonymized: "many files look encrypted, which may be ransomware", run: nonBlocking(ransomware),
		timing: problem.Timing{Urgent: true}},
	{anonymized: "check your files and replace your key after the rewind", run: nonBlocking(reminders)},
	{anonymized: "many files were deleted", run: nonBlocking(massDeletions),
		timing: problem.Timing{Urgent: true, Once: true}},
	{anonymized: "a backup of your previous computer has not been restored", run: unrestored, every: time.Hour, input: snapshotRevision},
	{anonymized: "a disk is not mounted", run: nonBlocking(missingDisks),
		timing: problem.Timing{MinReminderInterval: 30 * day}},
	{anonymized: "some backups are damaged", run: eachTarget(Damage)},
	{anonymized: "someone deleted backups", run: eachTarget(DeletedBackups)},
	{anonymized: "a target will soon be full", run: eachTarget(machine.Forecast),
		timing: problem.Timing{MinReminderInterval: 14 * day}},
	{anonymized: "a backup disk may be failing and should be replaced", run: eachTarget(degraded),
		timing: problem.Timing{Urgent: true, Once: true}},
	{anonymized: "some backups have no parity", run: eachTarget(unprotected),
		timing: problem.Timing{Once: true}},
	{anonymized: "the key has not been replaced everywhere", run: nonBlocking(Keys),
		timing: problem.Timing{After: keyGrace}},
	{anonymized: "someone has used up the ten tries for your password", run: nonBlocking(lockout),
		timing: problem.Timing{Urgent: true}},
	{anonymized: "you need a new recovery sheet or card", run: nonBlocking(sheet.Problems)},
	{anonymized: "a share is not backed up", run: nonBlocking(coverage.CheckShares)},
	{anonymized: "some files are not backed up", run: nonBlocking(omissions)},
	{anonymized: "commands need your approval", run: nonBlocking(Unapproved)},
	{anonymized: "a place that you have named gets no backups", run: eachTarget(swallowedPlaces)},
	{anonymized: "a setting is ignored", run: nonBlocking(ignoredSettings),
		timing: problem.Timing{MinReminderInterval: 30 * day}},
	{anonymized: "a shorter retention policy needs your confirmation", run: nonBlocking(UnconfirmedKeep),
		timing: problem.Timing{MinReminderInterval: 30 * day}},
	{anonymized: "backups are not locked", run: nonBlocking(Locks),
		timing: problem.Timing{After: day}},
	{anonymized: "maintenance has been waiting for days", run: nonBlocking(maintenanceHolder),
		timing: problem.Timing{After: day}},
	{anonymized: "a file changed but kept its size and timestamp", run: nonBlocking(silentlyChanged),
		timing: problem.Timing{Once: true}},

	{anonymized: "a target's disk is a poor place for backups", run: eachTarget(DiskRisk), scope: Local, every: day,
		timing: problem.Timing{After: day, Once: true}},
	{anonymized: "some files are not backed up", run: coverage.CheckExclusions, scope: Local, every: time.Hour},
	{anonymized: "a database or a Docker volume has no usable backup", run: coverage.CheckApps, scope: Local, every: time.Hour},
	{anonymized: "the vault needs attention", run: nonBlocking(VaultVote), scope: Local, every: day, input: vaultModTime},

	{anonymized: "a bucket's settings need attention", run: buckets, scope: Remote, every: day,
		timing: problem.Timing{MinReminderInterval: 30 * day}},
	{anonymized: "the vault needs attention", runVault: worstVaultProblem, scope: background, every: time.Hour, input: vaultModTime},
}

// ransomware reports each open ransomware alert, which keeps the status bad until the user responds.
func ransomware(m *machine.Machine) (found problem.List) {
	for _, alert := range m.Alerts() {
		n := machine.Notice(alert.Detection())
		if slices.ContainsFunc(m.Settings.Folders, func(f config.Folder) bool { return f.Name == alert.Source && f.Bucket != "" }) {
			n.Hint = advice.Do("Stop the applications that use this bucket, and replace their access keys", action.ListAccessKeys).Then(n.Hint)
		}
		found = append(found, problem.Problem{
			Kind:   problem.Ransomware,
			Folder: alert.Source,
			Files:  alert.Files,
			Text:   n.Text,
			Hint:   n.Hint,
		})
	}
	return found
}

// reminders reports each alert that a rewind has answered, until the user dismisses it.
func reminders(m *machine.Machine) (found problem.List) {
	for _, reminder := range m.Reminders() {
		n := machine.ReminderNotice(reminder)
		found = append(found, problem.Problem{
			ID:       "rewound",
			Kind:     problem.Ransomware,
			Severity: problem.Warning,
			Folder:   reminder.Alert.Source,
			Text:     n.Text,
			Hint:     n.Hint,
		})
	}
	return found
}

// massDeletions lists the mass deletions of the past week.
func massDeletions(m *machine.Machine) (found problem.List) {
	for _, event := range m.Deletions() {
		n := machine.Notice(event.Detection())
		found = append(found, problem.Problem{
			ID:       fmt.Sprintf("%s:%s%s", problem.MassDeletion, event.Before.ID, event.Path),
			Kind:     problem.MassDeletion,
			Severity: problem.Warning,
			Folder:   event.Source,
			Text:     n.Text,
			Hint:     n.Hint,
		})
	}
	return found
}

// Damage reports the damage that a check, a prune or a restore has found on t, until a check no longer finds it.
func Damage(t *machine.Target) problem.List {
	objects := 0
	var noticed time.Time
	for _, state := range t.Repositories().LocalStates() {
		if d := state.Damage(); len(d.Objects) > 0 {
			objects += len(d.Objects)
			noticed = d.Noticed
		}
	}
	if objects == 0 {
		return nil
	}

	hint := advice.Do("Save the files again that you still have", action.BackUp).Do("Then repair the backups", action.Repair)
	if t.URL == "" {
		hint = hint.Do("The disk may be failing, so replace it", action.MoveTarget.For(t.Name))
	}
	reason := fmt.Sprintf("%s could not be read %s", human.Count(objects, "object"), human.When(noticed, time.Now()))
	p := problem.Problem{Kind: problem.Damage, Hint: hint}
	return problem.List{p.WithReason(fmt.Sprintf("Backups on %q are damaged", t.Name), reason)}
}

// DeletedBackups reports that someone else has deleted this machine's snapshots from t.
func DeletedBackups(t *machine.Target) (found problem.List) {
	var ids []string
	var noticed time.Time
	for _, state := range t.Repositories().LocalStates() {
		if more, at := state.DeletedByOthers(); len(more) > 0 {
			ids = append(ids, more...)
			noticed = at
		}
	}
	if len(ids) == 0 {
		return nil
	}

	err := fmt.Errorf("someone deleted %s of this computer from %q (noticed %s)",
		human.Count(len(ids), "backup"), t.Name, human.When(noticed, time.Now()))
	found.Fail(problem.BackupsDeleted, err, advice.Do("If you did not", action.Unforget).Do("Then", action.ReplaceKey).
		Do("If you did", action.AcceptDeletion))
	return found
}

// degraded warns if damage on t has recently been repaired, from parity or by "coffer check --repair".
func degraded(t *machine.Target) problem.List {
	if !t.Parity().RepairedRecently() {
		return nil
	}
	return problem.List{t.Parity().Degraded()}
}

// unprotected warns of data on t for which parity could not be written.
func unprotected(t *machine.Target) (found problem.List) {
	if n := t.State().Unprotected; n > 0 {
		hint := advice.Do("If the disk is full, make room on it. Then add the protection", action.Check)
		found.Warn(problem.Unprotected, hint, "%s on %q is not yet protected against bad sectors", human.Size(n), t.Name)
	}
	return found
}

// maintenanceGrace is how long one operation may postpone the maintenance of all targets without a warning.
const maintenanceGrace = 3 * day

// maintenanceHolder says which command holds the maintenance lock, and warns if anything has held it for days.
func maintenanceHolder(m *machine.Machine) (found problem.List) {
	holder, held := m.MaintenanceHolder()
	since := human.When(holder.Since, time.Now())
	switch {
	case !held:
	case time.Since(holder.Since) >= maintenanceGrace:
		hint := advice.Say("Backups continue. If it is stuck, stop it and start it again.")
		if holder.Service {
			hint = advice.Do("Backups continue. If it is stuck, stop it", action.Pause).Do("Then", action.Resume)
		}
		found.Warn(KindMaintenance, hint, "prunes and checks have been waiting since %s for %s", since, holder)
	case !holder.Service:
		found.Inform(KindMaintenance, advice.Say("Backups continue."), "prunes and checks wait for %s, which started %s", holder, since)
	}
	return found
}

func omissions(m *machine.Machine) problem.List { return Omissions(m, m.Settings.Folders) }

// Omissions reports each piece of data that appears to be in one of the folders but is not backed up, such as the
// destination of a symlink. The status stays bad until the user has decided what to do. See [machine.Omission].
func Omissions(m *machine.Machine, folders []config.Folder) (found problem.List) {
	for _, f := range folders {
		for _, o := range m.Omissions(f) {
			summary, reason, choices := o.Explain()
			found = append(found, problem.Problem{
				ID:     fmt.Sprintf("left out:%.4x", sha256.Sum256([]byte(o.Path))),
				Kind:   problem.Omission,
				Folder: f.Name,
				Hint:   choices,
			}.WithReason(summary, reason))
		}
	}
	return found
}

// Unapproved reports each source that is not backed up because its commands await the user's approval after a theft.
func Unapproved(m *machine.Machine) (found problem.List) {
	for _, f := range m.Settings.Folders {
		if err := f.CheckApproved(); err != nil {
			found.Fail(problem.Unapproved, err, errhint.Of(err))
			found[len(found)-1].Folder = f.Name
		}
	}
	return found
}

// buckets checks the lifecycle rules of each target that is a bucket.
func buckets(ctx context.Context, m *machine.Machine) problem.List {
	return eachTarget(func(t *machine.Target) problem.List { return Bucket(ctx, t) })(ctx, m)
}

// vaultGrace is how long a vault server may be unreachable before that is a problem, because a laptop is often
// offline.
const vaultGrace = day

// unmaintainedPassword warns if the S3 gateway runs on a machine that does not know the vault of its password, as after a container
// has lost its volume. Unlike a user's second computer, such a server has nobody else to renew the password.
func unmaintainedPassword(m *machine.Machine) problem.List {
	if m.Settings.S3.Listen == "" || !m.Ring.Profile().Has(keyring.MethodPassword) || m.VaultClient().Joined() {
		return nil
	}
	return problem.List{{
		ID: "vault:invitation", Kind: problem.Vault, Severity: problem.Warning,
		Text: "This computer cannot check or renew your password, because it does not know your vault.",
		Hint: advice.Do("Get a new invitation, and enter it", action.JoinVault),
	}}
}

// worstVaultProblem checks the vault, and returns the report with only the worst problem, since one cause often leads to several.
func worstVaultProblem(ctx context.Context, m *machine.Machine) (*client.Report, problem.List) {
	report, found := Vault(ctx, m, vaultGrace)
	if err := sheet.RecordReachability(m); err != nil {
		m.Log.Warn("cannot monitor the addresses on the card", zap.Error(err))
	}

	found = append(withoutLockout(found), unmaintainedPassword(m)...)
	found.Sort()
	if len(found) == 0 || found[0].Severity > problem.Warning {
		return report, nil
	}
	return report, found[:1]
}
