package app

import (
	"context"
	"fmt"
	"strings"

	"coffer/app/op"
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
func CompleteTarget(s *op.Session, typed string) (all []Completion) {
	settings, err := config.Load(s.ConfigFile)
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
func CompleteFolder(s *op.Session, typed string) (all []Completion) {
	settings, err := config.Load(s.ConfigFile)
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
func CompleteSnapshot(ctx context.Context, s *op.Session, from catalog.Query, typed string) (all []Completion) {
	// Opening a cache may create files, which root must not do in another user's folder.
	m, err := s.OpenToWrite()
	if err != nil {
		return nil
	}
	for _, snap := range catalog.CachedSnapshots(ctx, m, from) {
		id := fmt.Sprintf("%.8s", snap.ID)
		if strings.HasPrefix(id, typed) && len(all) < maxSnapshotCompletions {
			all = append(all, Completion{Value: id, About: op.FormatTime(snap.Time) + ", " + human.Line(snap.Source)})
		}
	}
	return all
}
