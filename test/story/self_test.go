//go:build linux

package story

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/app/op"
	"coffer/app/restore"
	"coffer/backup/report"
	"coffer/test/need"
)

// TestOraclesNoticeBrokenRestore breaks the restore on purpose: it reports a plausible gap, and silently drops a file
// that the gap does not name. Each story contains a real cause for its gap, so only the dropped file is wrong.
func TestOraclesNoticeBrokenRestore(t *testing.T) {
	const damagedDisk = "backup, edit 4, backup, rot, "
	damageGap := report.Gap{Kind: "damage", Text: "~/docs/a is missing.", Paths: []string{"/home/docs/a"}}
	tests := []struct {
		story string
		gap   report.Gap
	}{
		{damagedDisk + "restore", damageGap},
		{damagedDisk + "restore", report.Gap{Kind: "damage", Text: "There may have been a newer backup: it is corrupt."}},
		{"backup, newkey, restore", report.Gap{Kind: "unconfirmed", Text: "A backup has an older key, so it was not used."}},
		{damagedDisk + "edit, backup, byid", damageGap},
		{damagedDisk + "edit, backup, at", damageGap},
	}

	runner := newStoryRunner(t)
	for _, tt := range tests[:need.Rounds(t, 1, len(tests))] {
		play := func(dropped ...string) *violation {
			if tt.gap.Equal(damageGap) {
				dropped = append(dropped, "a")
			}
			runner.sabotage = func(r *commandResult) { breakRestore(t, r, tt.gap, dropped) }
			return runner.run(parseStory(t, tt.story+", end"), io.Discard).violation
		}

		if found := play(); found != nil {
			t.Errorf("%s: an honest %q gap is rejected: %s", tt.story, tt.gap.Kind, found)
		}
		found := play(".mail/inbox")
		if found == nil || !strings.Contains(found.kind, "restore") {
			t.Errorf("%s: a %q gap excuses a file that it does not name: %v", tt.story, tt.gap.Kind, found)
		}
	}
}

// breakRestore deletes files that a restore of docs has written, and adds a gap to its reply.
func breakRestore(t *testing.T, r *commandResult, gap report.Gap, dropped []string) {
	var result restore.RestoreResult
	if r.name != "restore" || json.Unmarshal([]byte(r.stdout), &result) != nil {
		return
	}

	// The advice for real damage restores the photos from another backup.
	if len(result.Restored) == 0 || filepath.Base(result.Restored[0].Path) != "docs" {
		return
	}

	for _, name := range dropped {
		if err := os.Remove(filepath.Join(result.Restored[0].Path, name)); err != nil {
			t.Error(err)
		}
	}
	result.Outcome = op.OutcomeOf(append(result.Gaps, gap))
	text, err := json.Marshal(result)
	if err != nil {
		t.Error(err)
	}
	r.stdout, r.status = string(text), cli.ExitIncomplete
}
