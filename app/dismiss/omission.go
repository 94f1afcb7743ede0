package dismiss

import (
	"context"
	"slices"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/machine/coverage"
)

// Omission accepts that the links, encrypted folders, disks, shares and volumes at or below path are not backed up. If cloudOnly
// is set, it accepts that for the files which exist only in the cloud instead.
func Omission(ctx context.Context, s *op.Session, m *machine.Machine, path string, cloudOnly bool) (*DismissResult, error) {
	path = op.Absolute(path)
	name := config.FolderName(path)
	folders, err := m.AcceptOmissions(path, cloudOnly)
	if err != nil {
		return nil, err
	}
	if !cloudOnly {
		more, err := coverage.AcceptMissing(ctx, m, path)
		if err != nil {
			return nil, err
		}
		folders = slices.Compact(slices.Sorted(slices.Values(append(folders, more...))))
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

// LiveDatabase accepts that the files of the database servers at or below path are copied while they run.
func LiveDatabase(ctx context.Context, s *op.Session, m *machine.Machine, path string) (*DismissResult, error) {
	path = op.Absolute(path)
	name := config.FolderName(path)
	folders, err := coverage.AcceptLiveDatabases(m, path)
	if err != nil {
		return nil, err
	}

	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return nil, err
	}
	s.Tell(ask.Success, "coffer copies the files of the database in "+name+" while it runs. These copies may not work.", nil)
	return &DismissResult{Folders: folders}, nil
}
