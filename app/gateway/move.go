package gateway

import (
	"context"
	"errors"
	"fmt"
	"time"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/seal"
)

// moveInterval is how often the progress of a move is polled.
const moveInterval = 100 * time.Millisecond

// MoveObjects asks the service to move the S3 gateway's objects and waits for it to finish.
func MoveObjects(ctx context.Context, s *op.Session, m *machine.Machine, q endpoint.MoveRequest) error {
	if m.Settings.S3.Listen == "" {
		return errhint.Do(errors.New("the S3 gateway is off"), "", action.EnableEndpoint)
	}

	// The service may not have seen a new target or key yet.
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}
	client := service.NewClient(m.Settings.Control)
	status, err := client.MoveObjects(ctx, &q)
	if err != nil {
		return fmt.Errorf("moving the S3 objects: %w", err)
	}

	status, err = awaitMove(ctx, s, client, status)
	switch {
	case err != nil:
		return errhint.Do(fmt.Errorf("the move is not finished: %w", err),
			"The service will continue it. To watch it", action.MoveObjects)
	case status.Error != "" && len(status.Hint) > 0:
		return errhint.Advise(errors.New(status.Error), status.Hint)
	case status.Error != "":
		return errors.New(status.Error)
	case q.Cancel:
		s.Done("The move was cancelled. The objects of the S3 gateway stay at %q.", status.Target)
		return nil
	}

	// The move has ended without an error. Check that the objects are where the user wants them, with the newest key.
	t, err := m.Target(status.Target)
	switch {
	case err != nil:
		return err
	case q.Target != "" && t.Name != q.Target, t.BackupKeys().EndpointUsesOld():
		err := fmt.Errorf("the move was cancelled, or the key was replaced meanwhile; the objects are at %q", t.Name)
		return errhint.With(err, "Run the command again.")
	}
	s.Done("The objects of the S3 gateway are at %q, with your newest key.", t.Name)
	return nil
}

// awaitMove shows the progress of a move, and returns its last status.
func awaitMove(ctx context.Context, s *op.Session, c *service.Client, status endpoint.MoveStatus) (endpoint.MoveStatus, error) {
	meter := s.Meter("S3 objects")
	defer meter.Stop()

	started := time.Now()
	for status.Running {
		if status.Phase != "" {
			meter.Update(report.Progress{
				Phase: status.Phase, Started: started, Counted: status.Phase == endpoint.MoveCopying,
				Files: status.Versions, AllFiles: status.AllVersions, Bytes: status.Bytes, AllBytes: status.AllBytes,
			})
		}
		select {
		case <-ctx.Done():
			return status, context.Cause(ctx)
		case <-time.After(moveInterval):
		}

		var err error
		if status, err = c.MoveObjects(ctx, nil); err != nil {
			return status, err
		}
	}
	return status, nil
}

// usesOldKey reports whether the gateway is on, and encrypts with a key that has been replaced.
func usesOldKey(m *machine.Machine) bool {
	t, err := m.EndpointTarget()
	return err == nil && m.Settings.S3.Listen != "" && t.BackupKeys().EndpointUsesOld()
}

// Reencrypt moves the S3 gateway's objects to the newest key, if they have an older one. It asks first if mayPrompt is set.
// Without the move, the gateway keeps serving with the old key and the status fails.
//
// A failed move is reported as a gap. A stopped service is not, since its gateway encrypts nothing.
func Reencrypt(ctx context.Context, s *op.Session, m *machine.Machine, mayPrompt bool) error {
	if !usesOldKey(m) {
		return nil
	}

	s.Say("While the S3 gateway's objects are being re-encrypted, clients can read but not write.")
	if mayPrompt {
		now, err := s.Confirm(ctx, "Encrypt them now", "Do it later", "Encrypt them with the new key now?")
		if err != nil || !now {
			return err
		}
	}

	err := MoveObjects(ctx, s, m, endpoint.MoveRequest{})
	switch {
	case err == nil, ctx.Err() != nil:
		return err
	case errors.Is(err, service.ErrNotRunning):
		s.Tell(ask.Warning, "The service is not running, so the S3 gateway keeps the old key.",
			advice.Do("Once it runs", action.ReencryptObjects))
		return nil
	}
	return s.ReportGaps([]report.Gap{op.GapFromError(report.Failed, fmt.Errorf("re-encrypting the S3 objects: %w", err))})
}

// abandonMoves cancels any planned migration of the S3 objects on t. It runs before this machine takes them over from
// another machine.
//
// It warns about objects left on any target by unfinished migrations, but does not delete them. They may be the only
// copies of data that t has lost, and such a loss is undetectable after a takeover.
func abandonMoves(ctx context.Context, s *op.Session, t *machine.Target) error {
	if err := endpoint.DropMovePlan(t); err != nil {
		return err
	}

	for _, other := range t.Machine.Targets() {
		limited, cancel := context.WithTimeout(ctx, searchTimeout)
		leftover, err := endpoint.NewOwner(t, "").FindLeftovers(limited, other)
		cancel()
		switch {
		case err != nil:
			s.Warn("coffer cannot look for S3 objects that a move has left at %q: %v", other.Name, other.Explain(err))
		case leftover != seal.ID{}:
			s.Tell(ask.Warning, fmt.Sprintf("An unfinished move has left S3 objects at %q. "+
				"The gateway does not use them.", other.Name),
				advice.Do("If your S3 clients are not missing any objects, delete these", action.CancelMove))
		}
	}
	return nil
}

// KeepObjectsHere forces the S3 gateway to use its configured storage target. It discards any record that the objects
// have moved away or have not all arrived yet.
func KeepObjectsHere(ctx context.Context, m *machine.Machine) error {
	t, err := m.EndpointTarget()
	if err != nil {
		return err
	}
	return t.Explain(endpoint.ForgetMove(ctx, t))
}
