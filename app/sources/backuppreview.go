package sources

import (
	"context"
	"fmt"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/checkup"
)

// BackupPreview is what a backup of one folder to one target would save.
type BackupPreview struct {
	Folder string `json:"folder"`
	Target string `json:"target"`
	report.Preview
}

// PreviewBackup is a dry run of [Backup]. Unreadable files and unavailable targets make the result incomplete.
func PreviewBackup(ctx context.Context, s *op.Session, m *machine.Machine, paths []string) (*BackupResult, error) {
	folders, err := Select(m.Settings, paths)
	if err != nil {
		return nil, err
	}

	var previews []BackupPreview
	var gaps []report.Gap
	for _, f := range folders {
		if !f.OnDisk() {
			s.Say("%s would be backed up. A dry run does not run commands or read buckets.", f.Name)
			continue
		}

		for _, t := range sharesLast(m.Targets()) {
			found, err := m.PreviewBackup(ctx, t, f)
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			if err != nil {
				gaps = append(gaps, op.GapFromError(report.Failed, fmt.Errorf("comparing %s with %q: %w", f.Name, t.Name, err)))
				continue
			}

			p := BackupPreview{Folder: f.Name, Target: t.Name, Preview: found}
			reportBackupPreview(s, p)
			previews = append(previews, p)
			gaps = append(gaps, backupGaps(&report.Report{Failed: p.Failed})...)
		}
	}

	s.TellProblems(checkup.Omissions(m, folders))
	s.Note("This was a dry run. Nothing was saved.")
	return &BackupResult{Outcome: op.OutcomeOf(gaps), Previews: previews}, s.ReportGaps(gaps)
}

func reportBackupPreview(s *op.Session, p BackupPreview) {
	for _, path := range p.New {
		s.Say("new      %s", config.FolderName(path))
	}
	for _, path := range p.Changed {
		s.Say("changed  %s", config.FolderName(path))
	}
	s.Say("%s would be backed up to %q: %s, %s. %s new or changed, %s.", p.Folder, p.Target,
		human.Count(p.Files, "file"), human.Size(p.Bytes),
		human.Count(len(p.New)+len(p.Changed), "file"), human.Size(p.Read))
}
