//go:build unix

package targets

import (
	"fmt"

	"coffer/app/op"
	"coffer/internal/human"
)

// takeOwnershipCommand returns the command that lets this user read and write a folder of another user.
func takeOwnershipCommand(folder string) string {
	return fmt.Sprintf("sudo chown -R %s %s", human.ShellWord(op.UserName()), human.ShellWord(folder))
}
