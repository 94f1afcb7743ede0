package install

import (
	"context"
	"fmt"
	"os"
	"strings"

	"coffer/app/op"
	"coffer/app/sources"
	"coffer/machine"
	"coffer/machine/coverage"
)

// Environment variables that answer the questions about the data in a container's folders.
const (
	excludeVariable       = "COFFER_EXCLUDE"
	liveDatabasesVariable = "COFFER_LIVE_DBS"
)

// applyFolderChoices saves the answers from the environment in the settings, and returns the machine with the new settings.
func applyFolderChoices(ctx context.Context, s *op.Session, m *machine.Machine) (*machine.Machine, error) {
	if patterns := strings.Fields(os.Getenv(excludeVariable)); len(patterns) > 0 {
		const undo = false
		if _, err := sources.ChangeExclusions(ctx, s, m, patterns, "", undo); err != nil {
			return nil, fmt.Errorf("%s: %w", excludeVariable, err)
		}
	}
	for dir := range strings.FieldsSeq(os.Getenv(liveDatabasesVariable)) {
		if _, err := coverage.AcceptLiveDatabases(m, op.Absolute(dir)); err != nil {
			return nil, fmt.Errorf("%s: %w", liveDatabasesVariable, err)
		}
	}
	return s.OpenToWrite()
}
