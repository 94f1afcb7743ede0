package checkup

import (
	"context"
	"errors"

	"coffer/backup/loss"
	"coffer/machine"
)

// Losses returns a finding for each folder that has lost many files. It makes no request.
func Losses(ctx context.Context, m *machine.Machine) (found machine.Findings) {
	for _, n := range m.Losses(ctx) {
		found.Fail(loss.GapKind, errors.New(n.Text()), n.Hint())
	}
	return found
}
