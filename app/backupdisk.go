package app

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/udisks"
	"coffer/keyring"
	"coffer/keyring/getkey"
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
func (r *recovery) askDisk(ctx context.Context, a *App, got *diskAnswer) error {
	targetIsNamed := r.foundTarget != nil || r.Target != ""
	keyIsNamed := r.Password.Card != "" || r.PaperKey != ""
	if targetIsNamed || keyIsNamed || !a.Interactive {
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
			*got.target, err = parseTypedTarget(rest)
		}
		return err
	}
	if _, err := a.ask(ctx, q); err != nil {
		return err
	}

	switch {
	case unreadableFolder != "":
		return a.askTakeOwnership(ctx, unreadableFolder)
	case got.target != nil && isBucket(*got.target):
		return r.connector.askAccessKey(ctx, a, *got.target, func(t config.Target) error {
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
	for _, c := range unreadable {
		add(unreadablePrefix+c.Folder, c.Label, fmt.Sprintf("Its folder %q belongs to another user.", filepath.Base(c.Folder)))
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
	unreadable = slices.DeleteFunc(unreadable, func(c setup.UnreadableFolder) bool { return c.UUID != d.UUID })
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

// askTakeOwnership helps the user take ownership of a folder on a disk, which is often needed because their user ID
// differs on a new machine, and returns once the folder is readable. It shows the command and offers to run it if
// the desktop can prompt for an administrator's password.
func (a *App) askTakeOwnership(ctx context.Context, folder string) error {
	command := takeOwnershipCommand(folder)
	what := "all files in " + human.Line(folder)
	root := unreadableRoot(folder)
	if root != "" {
		command = fmt.Sprintf("sudo chown %d %s && %s", os.Getuid(), human.ShellWord(root), command)
		what += ", and of the top folder of the disk"
	}

	byHand := ask.Choice{Value: "done", Name: "I have changed the owner myself", Detail: "The command is: " + command}
	choices := []ask.Choice{byHand}
	if _, err := exec.LookPath("pkexec"); err == nil && HasDesktop() {
		choices = slices.Insert(choices, 0, ask.Choice{
			Value:  "take",
			Name:   "Make them mine",
			Detail: "This computer will ask for the administrator's password.",
			Icon:   "locked",
		})
	}

	_, err := a.ask(ctx, ask.Question{
		Title: "The backups belong to another user",
		Text: "This often happens on a new computer. " +
			"To open them, you must become the owner of " + what + ". Do not " +
			"continue if another computer or person still backs up to this disk, because those backups would stop.",
		Choices: ask.FixedChoices(choices...),
		Check: func(answer ask.Answer) error {
			if answer[0] != byHand.Value {
				a.showStatus("Changing the owner of the backups")
				if err := chownAsRoot(ctx, folder, root); err != nil {
					return errhint.With(err, "Try again, or go back to choose another disk.")
				}
			}
			_, err := os.ReadDir(folder)
			return explainPermission(folder, err)
		},
	})
	return err
}

// unreadableRoot checks whether the user may read the root of a backup disk, which is the parent of folder. It returns
// the root's path if permission is denied, and "" otherwise. On Windows it always returns "".
func unreadableRoot(folder string) string {
	root := filepath.Dir(folder)
	if _, err := os.ReadDir(root); !errors.Is(err, fs.ErrPermission) || runtime.GOOS == "windows" {
		return ""
	}
	return root
}

// chownScript makes user $1 the owner of $2, recursively, and of the directory $3 itself. It first checks that $2
// contains backups, which only root can see. -P keeps chown from following symlinks.
const chownScript = `set -e
test -f "$2/` + keyring.TargetName + `" || test -f "$2/` + keyring.TargetName + `=" || { echo "It has no backups"; exit 1; }
chown -hRP -- "$1" "$2"
test -z "$3" || chown -h -- "$1" "$3"`

// chownAsRoot makes the current user the owner of the backups in the given folder. If top != "", it changes the owner
// of that directory too. It uses polkit, which prompts for authorization in its own window.
func chownAsRoot(ctx context.Context, folder, root string) error {
	owner := strconv.Itoa(os.Getuid())
	cmd := exec.CommandContext(ctx, "pkexec", "--disable-internal-agent",
		"sh", "-c", chownScript, "sh", owner, folder, root)
	if out, err := cmd.CombinedOutput(); err != nil {
		reason, _, _ := bytes.Cut(out, []byte("\n"))
		return fmt.Errorf("changing the owner of %s: %w. %s", folder, err, reason)
	}
	return nil
}
