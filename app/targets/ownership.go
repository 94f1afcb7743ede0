package targets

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

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
)

// AskTakeOwnership helps the user take ownership of a folder on a disk, which is often needed because their user ID
// differs on a new machine, and returns once the folder is readable. It shows the command and offers to run it if
// the desktop can prompt for an administrator's password.
func AskTakeOwnership(ctx context.Context, s *op.Session, folder string) error {
	command := takeOwnershipCommand(folder)
	what := "all files in " + human.Line(folder)
	root := unreadableRoot(folder)
	if root != "" {
		command = fmt.Sprintf("sudo chown %d %s && %s", os.Getuid(), human.ShellWord(root), command)
		what += ", and of the top folder of the disk"
	}

	byHand := ask.Choice{Value: "done", Name: "I have changed the owner myself", Detail: "The command is: " + command}
	choices := []ask.Choice{byHand}
	if _, err := exec.LookPath("pkexec"); err == nil && op.HasDesktop() {
		choices = slices.Insert(choices, 0, ask.Choice{
			Value:  "take",
			Name:   "Make them mine",
			Detail: "This computer will ask for the administrator's password.",
			Icon:   "locked",
		})
	}

	_, err := s.Ask(ctx, ask.Question{
		Title: "The backups belong to another user",
		Text: "This often happens on a new computer. " +
			"To open them, you must become the owner of " + what + ". Do not " +
			"continue if another computer or person still backs up to this disk, because those backups would stop.",
		Choices: ask.FixedChoices(choices...),
		Check: func(answer ask.Answer) error {
			if answer[0] != byHand.Value {
				s.ShowStatus("Changing the owner of the backups")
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

// explainPermission replaces a permission error with an error that says the backup folder belongs to another user and
// suggests how to take ownership. Other errors are returned unchanged.
func explainPermission(folder string, err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	err = fmt.Errorf("%s belongs to another user of this computer", folder)
	return errhint.Do(err, "If these are your backups", action.Shell(takeOwnershipCommand(folder)))
}
