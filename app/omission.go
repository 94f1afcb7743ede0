package app

import (
	"context"

	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
)

// AcceptOmission dismisses the warning that linked or encrypted folders at or below path are not backed up. If cloudOnly is
// set, it instead dismisses the warning about files that exist only in the cloud.
func (a *App) AcceptOmission(ctx context.Context, m *machine.Machine, path string, cloudOnly bool) (*DismissResult, error) {
	path = Absolute(path)
	name := config.FolderName(path)
	folders, err := m.AcceptOmissions(path, cloudOnly)
	if err != nil {
		return nil, err
	}
	if len(folders) == 0 {
		return nil, errhint.Do(Usagef("there is no such warning about %s", name), "", action.ShowStatus)
	}

	if err := a.ReloadService(ctx, m.Settings); err != nil {
		return nil, err
	}
	a.tell(ask.Success, "The warning about "+name+" is dismissed. These files are still not backed up.", nil)
	return &DismissResult{Folders: folders}, nil
}
