package web

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine/history"
)

// lossFolder returns the folder that a button of a loss names.
func (w *Web) lossFolder(r *http.Request) (config.Folder, error) {
	folders := w.config.Machine().Settings.Folders
	i := slices.IndexFunc(folders, func(f config.Folder) bool { return f.Name == r.FormValue("folder") })
	if i < 0 {
		return config.Folder{}, &pageError{http.StatusConflict, "This folder is no longer backed up.", ""}
	}
	return folders[i], nil
}

// putBackLost restores the files of a folder's open loss. A loss is a mass deletion, or damage as by ransomware. It is
// open until the files are back, or the user accepts it.
func (w *Web) putBackLost(r *http.Request) (page, error) {
	f, err := w.lossFolder(r)
	if err != nil {
		return page{}, err
	}

	// The restore ends even if the user closes the page.
	ctx := context.WithoutCancel(r.Context())
	h, err := w.config.Service.History(r.Context(), "")
	if err != nil {
		return page{}, err
	}
	got, err := h.RestoreLost(ctx, history.RestoreOptions{Path: f.Path})
	if errors.Is(err, history.ErrNoLoss) {
		return page{}, &pageError{
			status: http.StatusConflict,
			Text:   "No files of this folder are known to be lost.",
			Hint:   "If a disk with its backups is not plugged in, plug it in.",
		}
	}
	if err != nil {
		return page{}, err
	}

	b := restoredView{Folder: backupPath{Path: f.Name}, Gaps: got.Gaps, Undo: got.Files > 0}
	switch {
	case len(got.Gaps) > 0:
		b.Text = "Not all lost files are back"
	case got.Files == 0:
		b.Text = "The lost files are back already"
	case got.Files == 1:
		b.Text = "1 file is back"
	default:
		b.Text = human.Count(got.Files, "file") + " are back"
	}
	for _, dir := range got.ReplacedIn() {
		b.Kept = dir
	}
	b.noteOwners(got.NewOwners)
	b.withoutUndo(got.NoUndo)
	for _, others := range got.Others {
		b.Notes = append(b.Notes, others.String())
	}
	w.config.Service.Note(daemon.Event{Kind: daemon.Restored, Result: b.Text})

	// Only a backup can find that the files are back. If it cannot begin, the overview says why.
	_ = w.startBackup(ctx, daemon.BackupRequest{Folders: []string{f.Name}})
	return page{Name: "restored", Title: "Restored", Body: b}, nil
}

// acceptTime is how long the page waits for the backup that accepts a loss. A large folder may take longer.
const acceptTime = 5 * time.Second

// accept closes the loss of a folder, because the user has deleted its files on purpose. A backup records this answer.
// It is enough if one target saves it, or if the backup still runs after acceptTime.
func (w *Web) accept(r *http.Request) error {
	f, err := w.lossFolder(r)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(r.Context(), acceptTime)
	defer cancel()
	ends, err := w.config.Service.Backup(ctx, daemon.BackupRequest{Folders: []string{f.Name}, Accept: true}, nil)
	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		return err
	case len(ends) == 0 || slices.ContainsFunc(ends, func(e daemon.Event) bool { return e.Kind == daemon.Saved }):
		return nil
	}
	text := "Your answer must be saved in a backup, but the backup failed: " + ends[0].Error + "."
	return &pageError{http.StatusConflict, text, ends[0].Hint}
}
