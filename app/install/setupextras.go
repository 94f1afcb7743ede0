package install

import (
	"context"
	"path/filepath"
	"slices"

	"coffer/app/op"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine/apps"
	"coffer/machine/coverage"
	"coffer/machine/setup"
)

// extraFolder is a folder that setup adds because it belongs with the chosen ones.
type extraFolder struct {
	config.Folder
	size int64
}

// withAbsolutePaths returns the folders of settings that have not been completed yet, as a backup would see them.
func withAbsolutePaths(folders []config.Folder) *config.Settings {
	settings := &config.Settings{Folders: slices.Clone(folders)}
	for i, f := range folders {
		settings.Folders[i].Path = op.Absolute(f.Path)
	}
	return settings
}

// addExtraFolders adds the fixed disks of the whole computer and the volumes of Docker projects to p.
func (p *setupPlan) addExtraFolders(ctx context.Context) error {
	add := func(found []coverage.Finding) error {
		for _, f := range found {
			folder := config.Folder{Path: config.FolderName(f.Path)}
			size, err := setup.EstimateSize(ctx, folder)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if err != nil {
				continue // the status asks about it
			}
			p.extras = append(p.extras, extraFolder{folder, size})
			p.settings.Folders = append(p.settings.Folders, folder)
			p.size += size
		}
		return nil
	}

	if err := add(coverage.FixedDisks(withAbsolutePaths(p.settings.Folders))); err != nil {
		return err
	}
	return add(coverage.Volumes(ctx, withAbsolutePaths(p.settings.Folders)))
}

// chosenFolders returns the folders of p without the extra ones.
func (p *setupPlan) chosenFolders() []config.Folder {
	return slices.DeleteFunc(slices.Clone(p.settings.Folders), func(f config.Folder) bool {
		return slices.ContainsFunc(p.extras, func(extra extraFolder) bool { return extra.Path == f.Path })
	})
}

// useTarget makes t the target of p. It leaves out the extra folder that holds t, whose files a backup there would not protect,
// and those that a dump has replaced.
func (p *setupPlan) useTarget(t config.Target, configFile string) error {
	for i, extra := range p.extras {
		if n := slices.IndexFunc(p.settings.Folders, func(f config.Folder) bool { return f.Path == extra.Path }); n >= 0 {
			p.extras[i].Folder = p.settings.Folders[n] // with the answers about its databases
		}
	}
	p.settings.Targets = []config.Target{t}
	p.settings.Folders = p.chosenFolders()
	whole, err := p.settings.Completed(filepath.Dir(configFile))
	if err != nil {
		return err
	}

	dir := whole.Targets[0].Dir()
	for _, extra := range p.extras {
		path := op.Absolute(extra.Path)
		if _, holdsTarget := config.Within(path, dir); (dir == "" || !holdsTarget) && !apps.HasDump(whole, path) {
			p.settings.Folders = append(p.settings.Folders, extra.Folder)
		}
	}
	return nil
}

// tellExtraFolders names the extra folders that will be backed up, and warns of the disks and shares that will not.
func (r *setupRun) tellExtraFolders(s *op.Session, plan *setupPlan, whole *config.Settings) {
	for _, extra := range plan.extras {
		if slices.ContainsFunc(plan.settings.Folders, func(f config.Folder) bool { return f.Path == extra.Path }) {
			s.Say("%s will be backed up, too: %s.", extra.Path, human.Size(extra.size))
		}
	}

	omitted := coverage.Problems(append(coverage.Shares(whole), coverage.Disks(whole)...))
	if r.guided(s) {
		for i := range omitted {
			omitted[i].Hint = advice.Say("You can add it as a folder later.")
		}
	}
	s.TellProblems(omitted)
}
