package flock

import (
	"errors"
	"os"
)

func lock(*os.File, bool, bool) error { return errors.ErrUnsupported }
