package open

import (
	"cmp"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"time"

	"coffer/internal/config"
)

// maxWrappers limits the chain of remotes such as alias and crypt, which may form a loop.
const maxWrappers = 8

// RcloneType returns the type of storage behind an rclone address, such as "drive" or "s3". It follows remotes that wrap
// another one, and does not contact the storage. The result is "" for other addresses, and if rclone cannot tell, in
// which case connecting reports the reason.
func RcloneType(ctx context.Context, at config.Location) string {
	if at.Kind != config.KindRclone {
		return ""
	}
	remotes := rcloneRemotes(ctx)

	for range maxWrappers {
		name := at.Remote()
		if kind, onTheFly := strings.CutPrefix(name, ":"); onTheFly {
			return kind
		}

		// Variables take precedence over rclone.conf.
		prefix := "RCLONE_CONFIG_" + strings.ToUpper(name) + "_"
		kind := cmp.Or(os.Getenv(prefix+"TYPE"), remotes[name].Type)
		at.Path = cmp.Or(os.Getenv(prefix+"REMOTE"), remotes[name].Remote)
		if !strings.Contains(at.Path, ":") {
			return kind
		}
	}
	return ""
}

// rcloneRemote is a section of rclone.conf, without its secrets.
type rcloneRemote struct {
	Type   string `json:"type"`
	Remote string `json:"remote"` // the address that it wraps, if any
}

// rcloneRemotes returns the remotes in rclone.conf by name, or nil if rclone is missing or cannot read that file.
func rcloneRemotes(ctx context.Context) (remotes map[string]rcloneRemote) {
	// An encrypted file may make rclone run a command for its password.
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, "rclone", "config", "dump", "--ask-password=false")
	cmd.WaitDelay = time.Second

	dump, err := cmd.Output()
	if err != nil || json.Unmarshal(dump, &remotes) != nil {
		return nil
	}
	return remotes
}
