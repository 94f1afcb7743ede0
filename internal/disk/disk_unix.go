//go:build unix

package disk

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"coffer/internal/env"
)

// SpaceEnv replaces [Space] in a simulation. A size of 0 selects the real disk.
type SpaceEnv interface {
	Space(path string) (free, size int64)
}

// Space returns how many bytes the caller may write to the disk at path, and the size of the disk.
func Space(path string) (free, size int64, err error) {
	if e, simulated := env.As[SpaceEnv](); simulated {
		if free, size := e.Space(path); size > 0 {
			return free, size, nil
		}
	}

	var st unix.Statfs_t
	err = unix.Statfs(path, &st)
	return int64(st.Bavail) * int64(st.Bsize), int64(st.Blocks) * int64(st.Bsize), err
}

// Flush writes out all cached data of the file system at path.
func Flush(path string) error {
	if _, simulated := env.As[Env](); simulated {
		return nil
	}

	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := syncFS(int(f.Fd())); err != nil {
		return fmt.Errorf("flushing the disk at %s: %w", path, err)
	}
	return nil
}

// IsNetworkVolume reports whether a volume name of Windows, such as Z:, is a share. It is always false here, because
// only Windows has volume names.
func IsNetworkVolume(string) bool { return false }
