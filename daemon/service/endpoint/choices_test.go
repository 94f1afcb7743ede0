package endpoint

import (
	"context"
	"testing"
	"time"

	"coffer/proxy/objects"
	"coffer/test/testfiles"
)

// Only a choice that is newer than all known ones changes the settings.
func TestOlderChoiceIsNotAdopted(t *testing.T) {
	h := startHost(t)
	e, err := h.runner.current()
	testfiles.Must(t, err)
	testfiles.Must(t, h.runner.SyncBackupChoice(t.Context(), "photos"))

	now := time.Now()
	for _, step := range []struct {
		what         string
		at           time.Time
		on, backedUp bool
	}{
		{"a choice before this machine's own", now.Add(-time.Hour), false, true},
		{"a newer choice, by a clock that is ahead", now.Add(time.Hour), false, false},
		{"the next choice", now.Add(2 * time.Hour), true, true},
		{"a rollback", now.Add(time.Hour), false, true},
	} {
		choice := objects.BackupChoice{Writer: "other", Time: step.at.UnixNano(), On: step.on}
		testfiles.Must(t, h.runner.choices.syncing.Acquire(t.Context(), 1))
		err := e.Write(t.Context(), func(ctx context.Context, s *objects.Store) error { return s.SetBackupChoice(ctx, "photos", choice) })
		h.runner.choices.syncing.Release(1)
		testfiles.Must(t, err)
		testfiles.Must(t, h.runner.SyncBackupChoice(t.Context(), "photos"))

		var stored map[string]objects.BackupChoice
		testfiles.Must(t, e.WithStore(t.Context(), func(_ context.Context, s *objects.Store) (err error) {
			stored, err = s.BackupChoices()
			return err
		}))
		c := stored["photos"]
		if on := h.Machine().Settings.BacksUpBucket("photos"); on != step.backedUp || c.On != on || c.Time < choice.Time {
			t.Errorf("after %s, backed up = %v, and the target has %+v", step.what, on, c)
		}
	}
}
