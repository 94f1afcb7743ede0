package install

import (
	"cmp"
	"os"
	"strconv"

	"coffer/app/op"
	"coffer/app/targets"
	"coffer/internal/config"
)

const allowNTFSVariable = "COFFER_ALLOW_NTFS"

// checkNewFolder returns an error if a folder without backups may not become the target t of the container.
func (c ContainerSettings) checkNewFolder(t config.Target) error {
	var sources []config.Folder
	for _, path := range c.folders {
		sources = append(sources, config.Folder{Path: path})
	}
	if err := targets.RefuseOwnSource(t, sources); err != nil {
		return err
	}

	allowed, err := strconv.ParseBool(cmp.Or(os.Getenv(allowNTFSVariable), "false"))
	if err != nil {
		return op.Usagef(`%s must be "true" or "false"`, allowNTFSVariable)
	}
	if allowed {
		return nil
	}
	return targets.RefuseNTFS(t, "To use it as it is, set "+allowNTFSVariable+"=true.")
}
