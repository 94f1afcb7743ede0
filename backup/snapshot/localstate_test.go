package snapshot

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"coffer/backup/internal/pack"
)

func TestIdentitySurvivesTheLossOfOneFile(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	open := func() *LocalState { return &LocalState{Dir: dir, Log: zap.NewNop()} }

	// The machine has replaced a stolen one, and its clock was a year ahead during its backup.
	inherited := &Snapshot{machineID: pack.Name{1}, Time: time.Now().Add(-3 * day), uploadTime: time.Now().Add(-3 * day)}
	forged := &Snapshot{machineID: pack.Name{1}, Time: inherited.Time, Host: "forged", uploadTime: time.Now()}
	own := &Snapshot{Time: time.Now().Add(365 * day)}
	must(BecomeSuccessor(dir, inherited, time.Now().Add(-day)))
	must(os.Remove(filepath.Join(dir, identityFile))) // as after a recovery by 1.0.0-rc.3
	must(open().update(func(m *machineState) {
		own.machineID = m.ensureID()
		m.advanceClock(own.Time)
		m.advanceClock(time.Now())
	}))
	all := []*Snapshot{inherited, forged, own}

	// Each update repairs the file, so that the other one may be lost next.
	for _, name := range []string{stateFile, identityFile, stateFile} {
		must(os.WriteFile(filepath.Join(dir, name), make([]byte, 50), 0o600))
		if got := open().OwnUntilLastBackup(all); len(got) != 2 || got[0] != inherited || got[1] != own {
			t.Errorf("without %s, the machine owns %v", name, got)
		}
		must(open().update(func(*machineState) {}))
	}

	must(ForgetMachine(dir))
	if got := open().Own(all); len(got) > 0 {
		t.Errorf("a forgotten machine owns %v", got)
	}
}

func TestReadDuringFirstUpdateFindsNoLoss(t *testing.T) {
	dir := t.TempDir()
	core, warnings := observer.New(zap.WarnLevel)
	reader := &LocalState{Dir: dir, Log: zap.New(core)}
	writer := &LocalState{Dir: dir, Log: zap.New(core)}

	var seen machineState
	var reading sync.WaitGroup
	err := writer.update(func(m *machineState) {
		m.ensureID()
		writer.saveIdentity()
		reading.Go(func() { reader.view(func(m *machineState) { seen = *m }) })
		time.Sleep(100 * time.Millisecond) // for the reader to find the copy without the state file
	})
	reading.Wait()

	if err != nil || warnings.Len() > 0 {
		t.Errorf("got %v and the warnings %v", err, warnings.All())
	}
	if seen.MachineID != writer.state.MachineID || !seen.LostUntil.IsZero() {
		t.Errorf("the reader has the ID %v, and a loss until %v", seen.MachineID, seen.LostUntil)
	}
}
