package daemon

import (
	"testing"
	"time"

	"coffer/internal/config"
)

// A full disk is one problem, also if a small folder still fits. The text says whether another target has everything.
func TestOneDiskFull(t *testing.T) {
	now := time.Now()
	notes := BackupStatus{Folder: "notes", Saved: now}
	for want, photos := range map[string]BackupStatus{
		`"small" is full; "Backup" has everything.`: {Folder: "photos", Saved: now},
		`"small" is full.`:                          {Folder: "photos", Saved: now, Changed: now.Add(-time.Hour)},
	} {
		st := &Status{Targets: []TargetStatus{
			{Name: "small", Here: true, Backups: []BackupStatus{notes, {Folder: "photos", Failures: 1, cause: "full"}}},
			{Name: "Backup", Here: true, Backups: []BackupStatus{notes, photos}},
		}}
		p, _ := targetProblem(st, &st.Targets[0], now)
		if more := folderProblems(st, &FolderStatus{Name: "photos"}, now); p.Text != want || len(more) > 0 {
			t.Errorf("got %q and %v, want %q", p.Text, more, want)
		}
	}
}

// A problem such as the yearly call to the heirs gets one message at once, and the next one after Rarely.
func TestRareReminder(t *testing.T) {
	const day = 24 * time.Hour
	s, messages := new(state), 0
	for n := range 400 {
		now := time.Duration(n+1) * day
		news, _ := s.updateProblems([]Problem{{ID: "heirs", Rarely: 365 * day}}, now,
			config.Notify{Remind: config.Interval(3 * day)})
		messages += len(news)
	}
	if messages != 2 {
		t.Errorf("%d messages in 400 days", messages)
	}
}

// Ransomware that encrypts the restored files again causes a second message. Other problems may come and go silently.
func TestProblemThatReturns(t *testing.T) {
	policy := config.Notify{After: config.Duration(10 * time.Minute)}
	for urgent, want := range map[bool]int{true: 2, false: 1} {
		s := new(state)
		present := []Problem{{ID: "problem", Urgent: urgent}}

		messages := 0
		for i, found := range [][]Problem{present, present, present, nil, present, present} {
			now := time.Duration(i+1) * 5 * time.Minute
			news, _ := s.updateProblems(found, now, policy)
			messages += len(news)
		}

		if messages != want {
			t.Errorf("urgent %t: %d messages, want %d", urgent, messages, want)
		}
	}
}
