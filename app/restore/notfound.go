package restore

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/subpath"
	"coffer/machine/catalog"
)

// ExplainNotBackedUp improves a [catalog.ErrNotBackedUp] error from looking up path as of the given time. The new
// error says whether path was first backed up after that time, or had already been deleted or excluded. If no
// snapshot contains path, it suggests where to look. Other errors are returned unchanged.
func ExplainNotBackedUp(ctx context.Context, cat *catalog.Catalog, path string, until time.Time, err error) error {
	if !errors.Is(err, catalog.ErrNotBackedUp) {
		return err
	}

	// The versions only explain err, so their own error does not matter.
	all, _ := cat.Versions(ctx, path)
	if len(all) == 0 {
		return errhint.Advise(err, notFoundHint(cat, path))
	}
	if first := all[len(all)-1].Time; first.After(until) {
		err = fmt.Errorf("%s: the first backup is from %s", config.FolderName(path), op.FormatTime(first))
	} else {
		err = fmt.Errorf("%s was deleted or excluded before that time", config.FolderName(path))
	}
	return errhint.Do(err, "List its versions", action.Find.For(config.FolderName(path)).With(cat.Options()...))
}

// notFoundHint returns advice for a path that was not found on any reachable target.
func notFoundHint(cat *catalog.Catalog, path string) advice.Hint {
	var inside []string
	for _, b := range cat.Current(time.Time{}) {
		if subpath.Contains(path, b.LocalPath()) {
			inside = append(inside, op.ShellPath(b.LocalPath()))
		}
	}
	if len(inside) > 0 {
		slices.Sort(inside)
		return advice.Say("Specify the parts that are backed up: " + strings.Join(inside, " "))
	}

	var hint advice.Hint
	for _, name := range cat.Offline() {
		hint = hint.Say(fmt.Sprintf("%q is offline and may have it.", name))
	}
	if len(cat.Options()) == 0 {
		for _, name := range cat.Primary.Namesakes() {
			hint = hint.Do("Look in the other backups of "+cat.Primary.Host, action.Find.For(config.FolderName(path)).With(action.From(name)))
		}
	}
	return hint.Do("Search by name", action.Find.For(filepath.Base(path)).With(cat.Options()...))
}
