package install

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"coffer/app/getkey"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/udisks"
	"coffer/machine/setup"
)

// diskAnswer is the user's answer to the question of which disk holds the backups. The zero value means that the disk
// is plugged in.
type diskAnswer struct {
	asked     bool
	elsewhere bool           // the disks that are plugged in may not have the backups
	target    *config.Target // a typed path or address
	typed     string         // see [getkey.Dialog.FirstAnswer]
}

// Answer values for the disk question. Each prefix is followed by a name, a UUID, a folder or the typed text.
const (
	foundPrefix      = "found:"
	unmountedPrefix  = "unmounted:"
	unreadablePrefix = "closed:"
	placePrefix      = "typed:"
	keyPrefix        = "key:"
	notOnDisk        = "elsewhere"
)

// askDisk asks the user which disk holds their backups, and stores the reply in *got. It skips the question if a
// readable backup disk is already connected, or if the options specify a target or key. Whichever disk the user picks, the
// recovery later opens all connected disks.
//
// If the backups belong to another user, askDisk offers to take ownership of them. If the user types a bucket address,
// it asks for the access key.
func (r *recoveryRun) askDisk(ctx context.Context, s *op.Session, got *diskAnswer) error {
	targetIsNamed := r.foundTarget != nil || r.Target != ""
	keyIsNamed := r.Password.Card != "" || r.PaperKey != ""
	if targetIsNamed || keyIsNamed || !s.Interactive {
		return nil
	}
	found, unreadable, err := setup.FindOnDisks()
	if err != nil {
		return err
	}

	// Once the question was asked, Back must show it again, even if a disk is plugged in now.
	if len(found) > 0 && len(unreadable) == 0 && !got.asked {
		return nil
	}

	var unreadableFolder string
	q := ask.Question{
		Title:    "Which disk has your backups?",
		Choices:  func() []ask.Choice { return listBackupDisks(ctx) },
		Shortcut: parseDiskShortcut,
	}
	q.Check = func(answer ask.Answer) (err error) {
		*got = diskAnswer{asked: true, elsewhere: answer[0] == notOnDisk}
		unreadableFolder = ""

		kind, rest, _ := strings.Cut(answer[0], ":")
		switch kind + ":" {
		case keyPrefix:
			got.typed = rest
		case unreadablePrefix:
			unreadableFolder = rest
		case unmountedPrefix:
			unreadableFolder, err = mountBackups(ctx, rest)
		case placePrefix:
			got.target = new(config.Target)
			*got.target, err = targets.ParseTyped(rest)
		}
		return err
	}
	if _, err := s.Ask(ctx, q); err != nil {
		return err
	}

	switch {
	case unreadableFolder != "":
		return targets.AskTakeOwnership(ctx, s, unreadableFolder)
	case got.target != nil && targets.IsBucket(*got.target):
		return r.connector.AskAccessKey(ctx, s, *got.target, func(t config.Target) error {
			got.target = &t
			return nil
		})
	}
	return nil
}

// parseDiskShortcut interprets text that the user typed instead of selecting a disk from the menu. It accepts a path, a
// storage address, or the start of a paper key or recovery card. Keys and cards never contain a slash, which tells
// them apart from paths. It is an [ask.Question.Shortcut].
func parseDiskShortcut(line string) (value string, ok bool) {
	if strings.ContainsAny(line, `/\`) || strings.HasPrefix(line, "rclone:") {
		return placePrefix + line, true
	}
	return keyPrefix + line, getkey.MayStartKey(line)
}

// listBackupDisks returns the disks that are plugged in now, and that may have backups.
func listBackupDisks(ctx context.Context) (all []ask.Choice) {
	add := func(value, name, detail string) {
		all = append(all, ask.Choice{Value: value, Name: name, Detail: detail, Icon: "disk"})
	}

	found, unreadable, err := setup.FindOnDisks()
	for _, t := range slices.CompactFunc(slices.Clone(found), setup.SameStorage) {
		add(foundPrefix+t.Disk, t.Name, "It has backups.")
	}
	if len(all) == 1 {
		all[0].Suggested = true
	}
	for _, f := range unreadable {
		add(unreadablePrefix+f.Folder, f.Label, fmt.Sprintf("Its folder %q belongs to another user.", filepath.Base(f.Folder)))
	}

	// Without udisks, coffer finds only mounted disks.
	unmounted, _ := udisks.Unmounted(ctx)
	for _, d := range unmounted {
		add(unmountedPrefix+d.UUID, d.Label, "coffer has not looked at it yet.")
	}

	if len(found) == 0 || err != nil {
		add("", "Plug in your backup disk", "It will appear here.")
	}
	if err != nil {
		all[len(all)-1].Warning = human.Sentence("coffer cannot list all disks: " + err.Error())
	}
	return append(all, ask.Choice{Value: notOnDisk, Name: "My backups are somewhere else", Icon: "cloud", Rare: true})
}

// mountBackups mounts a disk and fails if it holds no backups. If the current user has no permission to read them, it
// returns their folder so that the caller can offer to take ownership.
func mountBackups(ctx context.Context, uuid string) (unreadableFolder string, err error) {
	d, err := setup.Mount(ctx, uuid)
	if err != nil {
		return "", err
	}
	found, unreadable, err := setup.FindOnDisks()
	if err != nil {
		return "", err
	}

	isReadable := slices.ContainsFunc(found, func(t config.Target) bool { return t.Disk == d.UUID })
	unreadable = slices.DeleteFunc(unreadable, func(f setup.UnreadableFolder) bool { return f.UUID != d.UUID })
	switch {
	case len(unreadable) == 0 && isReadable:
		return "", nil
	case len(unreadable) == 0:
		return "", errhint.With(fmt.Errorf("%q has no backups", d.Label), "Plug in another disk.")
	case len(unreadable) == 1 && !isReadable:
		return unreadable[0].Folder, nil
	}
	return "", errhint.With(fmt.Errorf("%q has the backups of several users", d.Label), "Choose yours from the list.")
}
