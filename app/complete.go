package app

import (
	"context"
	"fmt"
	"strings"

	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine/catalog"
)

// A shell asks for completions while the user types. So the methods in this file read only the settings and the local
// cache, ask nothing, and return no completions instead of an error.

// Completion is a value that starts with what the user has typed.
type Completion struct {
	Value string
	About string // a single line; may be empty
}

// CompleteTarget returns the names of the targets.
func (a *App) CompleteTarget(typed string) (all []Completion) {
	settings, err := config.Load(a.ConfigFile)
	if err != nil {
		return nil
	}
	for _, t := range settings.Targets {
		if strings.HasPrefix(t.Name, typed) {
			all = append(all, Completion{Value: t.Name})
		}
	}
	return all
}

// CompleteFolder returns the paths of the folders that are backed up. They are absolute unless typed starts with "~".
func (a *App) CompleteFolder(typed string) (all []Completion) {
	settings, err := config.Load(a.ConfigFile)
	if err != nil {
		return nil
	}
	for _, f := range settings.Folders {
		path := f.Path
		if strings.HasPrefix(typed, "~") {
			path = f.Name
		}

		// A shell reads one completion per line, and splits it at a tab.
		if strings.HasPrefix(path, typed) && !strings.ContainsAny(path, "\t\n") {
			all = append(all, Completion{Value: path})
		}
	}
	return all
}

// maxSnapshotCompletions is about as many lines as a user wants to choose from.
const maxSnapshotCompletions = 50

// CompleteSnapshot returns the short IDs of the newest cached snapshots that from selects, newest first.
func (a *App) CompleteSnapshot(ctx context.Context, from catalog.Query, typed string) (all []Completion) {
	// Opening a cache may create files, which root must not do in another user's folder.
	m, err := a.OpenToWrite()
	if err != nil {
		return nil
	}
	for _, s := range catalog.CachedSnapshots(ctx, m, from) {
		id := fmt.Sprintf("%.8s", s.ID)
		if strings.HasPrefix(id, typed) && len(all) < maxSnapshotCompletions {
			all = append(all, Completion{Value: id, About: formatTime(s.Time) + ", " + human.Line(s.Source)})
		}
	}
	return all
}
