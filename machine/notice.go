package machine

import (
	"fmt"
	"time"

	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/human"
)

// ReplaceKeyAdvice introduces the advice to replace the key after an attack.
const ReplaceKeyAdvice = "The malware may have copied your backup key, so replace it"

// Notice returns the warning about d, with a hint for each possible response. The commands specify the snapshot by ID, so that
// they fail if it has expired instead of restoring from a different one.
func Notice(d report.Detection) report.Gap {
	hint := advice.Do("If that was a mistake and they are still missing", action.RestoreMissing.For(d.Folder, d.Before))
	if d.Kind == report.Ransomware {
		hint = advice.Say("Eject and unplug your backup disk now, if one is connected.").
			Do("Clean or replace this computer, then connect the disk and rewind", action.RestoreExact.For(d.Folder, d.Before)).
			Do("If you encrypted them yourself, or already have them back", action.DismissAlert)
	}
	return report.Gap{Kind: d.Kind, Text: d.Text, Hint: hint}
}

// ReminderNotice describes r, with the steps that end it.
func ReminderNotice(r change.Reminder) report.Gap {
	source, before := r.Alert.Source, r.Alert.Before
	return report.Gap{
		Kind: report.Ransomware,
		Text: fmt.Sprintf("You rewound %s after a ransomware alert. The backups from %s up to the rewind are kept for now.",
			human.Folder(source), human.When(before.Time, time.Now())),
		Hint: advice.Say("Check that your files open.").
			Do(ReplaceKeyAdvice, action.ReplaceKey).
			Do("Then let those backups expire", action.DismissReminder.For(source)).
			Do("If files are still damaged, rewind again first", action.RestoreExact.For(source, before.ID)),
	}
}
