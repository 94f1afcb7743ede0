package secret

import (
	"errors"
	"strings"
)

// ErrOuterSpace means that a password has a space that its owner cannot see, and would not type again.
var ErrOuterSpace = errors.New("the password begins or ends with a space")

// HasOuterSpace reports whether password begins or ends with white space.
func HasOuterSpace(password string) bool { return password != strings.TrimSpace(password) }
