//go:build !linux

package disk

import "errors"

// mounts fails, because only Linux has a mount table.
func mounts() ([]mount, error) { return nil, errors.ErrUnsupported }
