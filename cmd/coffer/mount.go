package main

import (
	"github.com/spf13/cobra"
)

func (a *app) mountCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "mount DIR",
		Short: "Show all backups as folders",
		Long: `Mount shows every backup below DIR as FOLDER/TIME, and the newest one as FOLDER/latest. It
creates DIR, or uses an empty folder. The files are read-only. Ctrl-C unmounts them. To see
newer backups, mount again. Mount needs /dev/fuse and, unless you are root, the package fuse3.`,
		Example:           "  coffer mount ~/backups",
		Args:              arguments(1, 1),
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs),
		RunE:              a.on(a.mount),
	}
}
