package checkup

import (
	"fmt"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
)

const (
	// keyGrace is how long the replacement of a key may take before the user is notified.
	keyGrace = 3 * day

	// endpointKeyGrace is the same for starting to re-encrypt the S3 gateway's objects.
	endpointKeyGrace = time.Hour
)

// Keys returns problems with the backup key. They cover an unfinished key rotation, a key that was never printed, and
// reminders about the recovery sheets for the owner's heirs. It does not contact any target.
func Keys(m *machine.Machine) (found problem.List) {
	ring := m.Ring.State()
	if len(ring.Next) > 0 {
		found = append(found, keyWarning("next key",
			"The new key is not in use yet, so the old one still opens new backups.",
			advice.Do("To finish", action.EnterNewKey).Do("To keep the old key", action.ReplaceKey)))
	}

	if ring.Profile.Has(keyring.MethodPassword) && !ring.Profile.Has(keyring.MethodPaper) {
		p := keyWarning("no paper key",
			"Only a password opens your backups, and malware on this computer could change it.",
			advice.Do("Print the key", action.PrintSheet))
		p.Anonymized = "your key is not on paper"
		p.Timing = problem.Timing{After: keyGrace, MinReminderInterval: 90 * day}
		found = append(found, p)
	}

	if n := ring.Replacement; ring.Outdated() {
		p := keyWarning("newer key",
			fmt.Sprintf("Your backups got a new key %s, from %q.", human.When(n.Since, time.Now()), n.Host),
			advice.Do("Enter it here, too", action.EnterNewKey).
				Do("If you did not replace it, someone else has your key", action.ReplaceKey))
		p.Urgent = true // an attacker may have replaced it
		found = append(found, p)
	}

	for _, t := range m.Targets() {
		if !t.BackupKeys().UsesNewest() {
			found = append(found, oldKeyWarning(t))
		}
	}

	if t, err := m.EndpointTarget(); err == nil && m.Settings.S3.Listen != "" && t.BackupKeys().EndpointUsesOld() {
		found = append(found, oldEndpointKey(t))
	}
	return append(found, m.HeirsReminders(time.Now())...)
}

// oldEndpointKey reports that the S3 gateway at t has a replaced key. Unlike a target's backups, it never gets the new one by
// itself, so the status fails unless a move is under way. The service reports a move that is stuck.
func oldEndpointKey(t *machine.Target) problem.Problem {
	p := keyWarning("endpoint key", "The S3 gateway still has the old key, which also opens its new objects.",
		advice.Do("Encrypt its objects with the new key", action.ReencryptObjects))
	if t.State().MoveTo == (machine.ObjectLocation{}) {
		p.Severity = problem.Error
		p.After = endpointKeyGrace
	} else {
		p.Text = "The S3 gateway has the old key until its objects have been re-encrypted."
		p.Hint = advice.Do("To follow the progress", action.MoveObjects)
	}
	return p
}

// oldKeyWarning explains why t does not use the newest key yet.
func oldKeyWarning(t *machine.Target) problem.Problem {
	hint := advice.Do("It gets the new key with its next complete backup. If none is running", action.BackUp)
	if t.Unplugged() {
		hint = advice.Sayf(`Plug it in and leave it there until %s says "safe to remove".`, action.ShowStatus).
			Then(machine.GoneHint(t.Name))
	}

	text := "%q still has the old key, which also opens its new backups."
	switch state := t.State(); {
	case state.NoSpaceForNewKey:
		text = "%q has no room for backups with the new key, so it keeps the old one."
		hint = advice.Say("Use a larger disk. Or, when another target is complete, erase this one and add it again.")
	case state.ActiveRepo == seal.ID{}:
		text = "%q may still have the old key, because this computer has not backed up there yet."
	}

	p := keyWarning("old key", fmt.Sprintf(text, t.Name), hint)
	p.Target = t.Name
	return p
}

func keyWarning(id, text string, hint advice.Hint) problem.Problem {
	return problem.Problem{ID: id, Kind: problem.Key, Severity: problem.Warning, Text: text, Hint: hint}
}
