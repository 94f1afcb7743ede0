package service

import (
	"context"
	"slices"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/problem"
	"coffer/internal/sleep"
	"coffer/machine"
	"coffer/machine/checkup"
)

// problems returns the problems that the scheduler does not detect itself: those of the machine, which package checkup
// finds, and those of this process.
func (s *service) problems() problem.List {
	m, settingsErr := s.settings()
	return slices.Concat(settingsProblems(settingsErr), s.checks.Problems(m), s.ports.problems(), s.s3.Problems(),
		s.s3.LifecycleProblems(m), s.s3.UndecidedBuckets(m.Settings))
}

// settings returns the machine with the settings that are in effect, and the error in the settings file, if any.
func (s *service) settings() (*machine.Machine, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine, s.settingsErr
}

func settingsProblems(settingsErr error) problem.List {
	if settingsErr == nil {
		return nil
	}
	return problem.List{problem.Problem{
		Kind:       problem.Settings,
		Anonymized: "the settings file has an error",
		Hint:       advice.Do("Correct it", action.EditSettings),
	}.WithReason("The settings file has an error, so the previous settings remain in effect", settingsErr.Error())}
}

// repeatChecks repeats the slow checks when they are due, until ctx is done.
func (s *service) repeatChecks(ctx context.Context) error {
	for sleep.For(ctx, time.Minute) {
		s.checks.RunDue(ctx, s.Machine())
	}
	return nil
}

// recheckSettings runs the local checks at the start and after each reload, so that a problem that the new settings
// cause or solve does not wait for [service.repeatChecks].
func (s *service) recheckSettings(ctx context.Context) error {
	for {
		s.checks.Refresh(ctx, s.Machine(), checkup.Local)
		select {
		case <-ctx.Done():
			return nil
		case <-s.reloaded:
		}
	}
}
