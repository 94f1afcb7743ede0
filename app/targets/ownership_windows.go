package targets

import (
	"fmt"

	"coffer/app/op"
)

// takeOwnershipCommand returns the command that lets this user read and write a folder of another user.
func takeOwnershipCommand(folder string) string {
	return fmt.Sprintf(`icacls "%s" /grant "%s:(OI)(CI)F" /T`, folder, op.UserName())
}
