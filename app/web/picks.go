package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/internal/advice"
	"coffer/internal/sleep"
	"coffer/machine/catalog"
)

// selection is what the user has chosen to restore or download.
type selection struct {
	picks  []pick // of one machine
	backup string // if not empty, the ID of the snapshot to use

	// all means that the only pick is a folder, and stands for the items on all its pages.
	all bool
}

type pick struct {
	backupPath
	deleted bool // the user has picked it as a deleted item
}

// parseSelection reads the form field "all" (a folder), or else the fields "pick" (see [item.Pick]), or else "path".
func parseSelection(form url.Values) (selection, error) {
	s := selection{backup: form.Get("backup"), all: form.Has("all")}
	values := form["pick"]
	switch {
	case s.all:
		values = []string{form.Get("all")}
	case len(values) > 0:
	case form.Get("path") != "":
		values = []string{form.Encode()}
	default:
		return s, errNothingSelected
	}

	var err error
	s.picks, err = parsePicks(values)
	return s, err
}

var errNothingSelected = &pageError{http.StatusBadRequest, "No file is selected.", advice.Say("Go back and tick at least one.")}

func parsePicks(values []string) (picks []pick, err error) {
	for _, value := range values {
		form, _ := url.ParseQuery(strings.TrimPrefix(value, "?")) // without a path, nothing is found
		p, err := parseBackupPath(form)
		if err != nil {
			return nil, err
		}
		picks = append(picks, pick{p, form.Has("deleted")})
	}
	return picks, nil
}

// picked returns the files and folders that a form selects; see [parseSelection] and [Web.lookUp].
func (w *Web) picked(ctx context.Context, form url.Values) ([]version, error) {
	s, err := parseSelection(form)
	if err != nil {
		return nil, err
	}
	return w.lookUp(ctx, s)
}

// lookUp finds the selected files and folders in the backups. It waits for a slow target, and fails if an item is on one
// that is offline.
func (w *Web) lookUp(ctx context.Context, s selection) ([]version, error) {
	return untilAnswered(ctx, func() (all []version, err error) {
		cat, err := w.config.Catalog(ctx, s.picks[0].Machine)
		if err == nil && s.backup != "" {
			_, cat, err = openCatalogAt(ctx, cat, s.backup)
		}
		picks := s.picks
		if err == nil && s.all {
			picks, err = w.picksIn(ctx, cat, picks[0].backupPath)
		}
		if err != nil {
			return nil, err
		}

		for _, p := range picks {
			v, err := cat.At(ctx, p.absolute(), p.At)
			if err == nil {
				err = checkOnline(v.Listing)
			}
			if err != nil {
				return nil, err
			}
			all = append(all, version{backupPath: p.backupPath, Version: v, catalog: cat, deleted: p.deleted})
		}
		return all, nil
	})
}

// picksIn returns what "Choose all" chooses in a folder.
func (w *Web) picksIn(ctx context.Context, cat *catalog.Catalog, folder backupPath) ([]pick, error) {
	const thorough = true
	f, err := cat.Folder(ctx, folder.absolute(), folder.At, w.folderOptions(thorough))
	if err != nil {
		return nil, err
	}

	var values []string
	for _, i := range folder.itemsOf(f) {
		if i.amongAll() {
			values = append(values, i.Pick())
		}
	}
	if len(values) == 0 {
		return nil, errNothingSelected
	}
	return parsePicks(values)
}

// untilAnswered repeats try for as long as it fails because a target has not answered yet.
func untilAnswered[T any](ctx context.Context, try func() (T, error)) (T, error) {
	for {
		result, err := try()
		if !errors.Is(err, catalog.ErrPending) {
			return result, err
		}
		if !sleep.For(ctx, 250*time.Millisecond) {
			return result, ctx.Err()
		}
	}
}

// checkOnline returns an error unless files can be read from the target of l.
func checkOnline(l *catalog.Listing) error {
	switch {
	case l.Pending:
		return fmt.Errorf("%s: %w", l.Target.Name, catalog.ErrPending)
	case l.Offline:
		return offlineWith(l, "Then try again.")
	}
	return nil
}

const updatesHint = "This page will update automatically."

// offlineError says in a live view why the target of l cannot be read. It returns nil if it can.
func offlineError(l *catalog.Listing) *pageError {
	if !l.Offline {
		return nil
	}
	return offlineWith(l, updatesHint)
}

// offlineWith describes the offline target of l. next is the sentence that says what follows once it is back.
func offlineWith(l *catalog.Listing, next string) *pageError {
	var hint advice.Hint
	switch {
	case l.Pending:
		hint = advice.Say("It is slow to answer. " + next)
	case l.Target.Disk != "":
		hint = advice.Say("Plug it in. " + next).Say(report.KeepUnpluggedAdvice)
	case l.Target.Kind() == "folder":
		hint = advice.Say("Connect the disk or share of " + l.Target.Address() + ". " + next)
	default:
		hint = advice.Say("It is offline, so check the network. " + next)
	}
	return &pageError{http.StatusServiceUnavailable, fmt.Sprintf("This version is on %q.", l.Target.Name), hint}
}
