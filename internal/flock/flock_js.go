package flock

import (
	"errors"
	"os"
)

// lock always fails, because a browser has no locks between processes.
func lock(*os.File, bool, bool) error { return errors.ErrUnsupported }
