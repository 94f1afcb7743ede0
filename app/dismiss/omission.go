package dismiss

import (
	"context"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
)

// Omission dismisses the warning that linked or encrypted folders at or below path are not backed up. If cloudOnly is
// set, it instead dismisses the warning about files that exist only in the cloud.
func Omission(ctx context.Context, s *op.Session, m *machine.Machine, path string, cloudOnly bool) (*DismissResult, error) {
	path = op.Absolute(path)
	name := config.FolderName(path)
	folders, err := m.AcceptOmissions(path, cloudOnly)
	if err != nil {
		return nil, err
	}
	if len(folders) == 0 {
		return nil, errhint.Do(op.Usagef("there is no such warning about %s", name), "", action.ShowStatus)
	}

	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return nil, err
	}
	s.Tell(ask.Success, "The warning about "+name+" is dismissed. These files are still not backed up.", nil)
	return &DismissResult{Folders: folders}, nil
}
