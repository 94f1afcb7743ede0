package policy_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/policy"
	"coffer/backup/snapshot"
	"coffer/test/testfiles"
	"coffer/upstream"
)

func TestInspect(t *testing.T) {
	f := backuptest.NewFixture(t)
	backUp := func(encrypted int) *snapshot.Snapshot {
		for i := range 30 {
			content := []byte(strings.Repeat(fmt.Sprintf("letter %02d\n", i), 30))
			if i < encrypted {
				content = backuptest.Random(uint64(i), len(content)+16)
			}
			f.Write(fmt.Sprint(i, ".txt"), content)
		}
		s, _ := f.Backup()
		return s
	}
	clean, some, most := backUp(0), backUp(10), backUp(16)
	inspect := func(s *snapshot.Snapshot, source policy.Source) *policy.Inspection {
		source.Chosen = f.Repo.Tree(s)
		source.Complete = func() []change.Tree { return []change.Tree{f.Repo.Tree(clean), f.Repo.Tree(some)} }
		source.Name = func(path string) string { return path }
		selection := choose.Selection{Backup: choose.Backup{Snapshot: s}, Name: "/", Entry: snapshot.Entry{Type: "dir"}}
		found := policy.Inspect(t.Context(), selection, source)
		return &found
	}

	t.Run("an attack is found", func(t *testing.T) {
		found := inspect(some, policy.Source{})
		if loss, ok := found.Encryption(); !ok || loss.Before != clean || found.OpenAlert() == nil {
			t.Errorf("got %+v", loss)
		}
	})

	t.Run("a dismissal counts unless most files are hit", func(t *testing.T) {
		found := inspect(some, policy.Source{Dismissed: some.Order()})
		if _, noted := found.DismissedNote(); !noted || found.OpenAlert() != nil {
			t.Errorf("a third of the files: noted is %t, and the alert is %+v", noted, found.OpenAlert())
		}
		if inspect(most, policy.Source{Dismissed: most.Order()}).OpenAlert() == nil {
			t.Error("malware can hide an attack on most files")
		}
	})

	t.Run("a stored alert applies unless the files are those from before", func(t *testing.T) {
		alerted := *clean
		alerted.Time = some.Time.Add(time.Hour)
		alerted.Alert = &snapshot.Alert{Files: 10, BeforeOrder: clean.Order()}
		if alert := inspect(&alerted, policy.Source{}).OpenAlert(); alert != nil {
			t.Errorf("the recovered files have the alert %+v", alert)
		}

		alerted.Root = backUp(1).Root
		if loss, ok := inspect(&alerted, policy.Source{}).StoredAlert(); !ok || loss.Before != clean {
			t.Errorf("got %+v, want the alert with the clean snapshot", loss)
		}
	})

	t.Run("an incomplete search fails, unless it reads only the cache", func(t *testing.T) {
		f.Config.Backend = &backuptest.CrashingBackend{Backend: f.Backend}
		f.LoseCache()
		if err := inspect(some, policy.Source{}).Err; !errors.Is(err, upstream.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
		testfiles.Must(t, inspect(some, policy.Source{Cached: func(change.Tree) bool { return true }}).Err)
	})
}
