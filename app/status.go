package app

import (
	"context"
	"errors"
	"slices"
	"sync"

	"coffer/app/op"
	"coffer/app/targets"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/advice"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/checkup"
)

// Status is the state of a machine's backups.
type Status struct {
	daemon.Status // of the service or, if it is not running, what it and the commands have recorded

	Running bool
	Passed  problem.List // the checks that have found nothing to fix and are worth mentioning
}

// ReadStatus returns the state of m's backups and its list of problems. If full is set, it also examines the targets,
// the vault and this machine; see [checkup.Diagnose].
//
// If the service does not respond, ReadStatus returns what has been recorded together with the error.
func ReadStatus(ctx context.Context, m *machine.Machine, full bool) (Status, error) {
	// The checks may take a while, so a service that hangs has to be recognized first.
	client := service.NewClient(m.Settings.Control)
	asking, cancel := context.WithTimeout(ctx, op.ServiceTimeout)
	defer cancel()
	live, err := client.Status(asking)

	testTarget := checkup.Target
	if err == nil {
		testTarget = targets.CheckInService
	}

	scope := checkup.Local
	var diagnosis problem.List
	var diagnosing sync.WaitGroup
	if full {
		scope = checkup.Remote
		diagnosing.Go(func() { diagnosis = checkup.Diagnose(ctx, m, testTarget) })
	}

	if err == nil {
		live, err = client.Recheck(ctx, scope)
	}
	s := Status{Status: live, Running: err == nil}
	if !s.Running {
		s.Status = recordedStatus(ctx, m)
	}
	if errors.Is(err, service.ErrNotRunning) {
		err = nil
	}
	diagnosing.Wait()

	if full && s.Running {
		diagnosis = append(diagnosis, s.checkRounds(m)...)
	}
	_, locked := checkup.Locks(m).Split()
	s.add(slices.Concat(locked, diagnosis, s.DumpTests()))
	if full && s.HidesTrusted {
		s.Passed.Inform(problem.Settings, nil, "the service cannot see extended attributes named trusted.*, so it does not back them up")
	}
	return s, err
}

// recordedStatus returns the status of a machine whose service is not running.
func recordedStatus(ctx context.Context, m *machine.Machine) daemon.Status {
	var checks checkup.Monitor
	checks.Refresh(ctx, m, checkup.Local)

	text := "The service is not running, so new changes are not backed up."
	if slices.ContainsFunc(m.Targets(), func(t *machine.Target) bool { return t.Lock.Mode != "" }) {
		text = "The service is not running, so new changes are not backed up and locks are not renewed."
	}
	return daemon.RecordedStatus(m, append(checks.Problems(m), problem.Problem{
		Kind:       problem.Stopped,
		Text:       text,
		Anonymized: "the service is not running",
		Hint:       advice.Do("Start it", service.Command("enable --now")),
		Urgent:     true,
	}))
}

// add merges the results of further checks into s, except those that s already has.
func (s *Status) add(results problem.List) {
	for _, p := range results.Ranked() {
		same := func(other problem.Problem) bool { return other.Text == p.Text }
		switch {
		case slices.ContainsFunc(s.Problems, same), slices.ContainsFunc(s.Passed, same):
		case p.Severity == problem.Passed:
			s.Passed = append(s.Passed, p)
		default:
			s.AddProblem(p)
		}
	}
}

// checkRounds reports how long it will take to verify all data at each target. The service verifies only a portion in
// each periodic check.
func (s *Status) checkRounds(m *machine.Machine) (all problem.List) {
	if m.Settings.Maintenance.Check <= 0 {
		return nil
	}
	for _, state := range s.Targets {
		t, err := m.Target(state.Name)
		if err != nil {
			continue
		}

		if length, planned := state.CheckCycle(m.Settings.Maintenance, t.Target); planned {
			all.OK(problem.TaskFailed, "the checks of %q are planned to read all its data in %s", t.Name, length)
		}
	}
	return all
}
