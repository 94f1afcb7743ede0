package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"coffer/app"
	"coffer/machine/catalog"
)

// asksForCompletions reports whether a shell's completion script has started the program with args.
func asksForCompletions(args []string) bool {
	return firstArg(args) == cobra.ShellCompRequestCmd || firstArg(args) == cobra.ShellCompNoDescRequestCmd
}

// addCompletions makes cmd and its subcommands complete targets, folders and snapshot IDs. Call it only if a shell asks
// for them, because cobra keeps the completions of flags in a global map until the process ends.
func (c *cli) addCompletions(cmd *cobra.Command) {
	name := commandName(cmd)
	switch name {
	case "room", "target edit", "target remove", "s3 move", "target move":
		cmd.ValidArgsFunction = onlyFirst(c.completeTarget)
	case "remove", "load", "notify ping":
		cmd.ValidArgsFunction = onlyFirst(c.completeFolder)
	case "backup", "dismiss":
		cmd.ValidArgsFunction = c.completeFolder
	case "forget":
		cmd.ValidArgsFunction = c.completeSnapshot
	}

	// In these two commands, the flags name something new.
	if name != "setup" && name != "recover" {
		for flag, complete := range map[string]cobra.CompletionFunc{
			"target": c.completeTarget, "folder": c.completeFolder, "at": c.completeSnapshot,
		} {
			_ = cmd.RegisterFlagCompletionFunc(flag, complete) // it fails if cmd has no such flag
		}
	}

	for _, sub := range cmd.Commands() {
		c.addCompletions(sub)
	}
}

// onlyFirst limits complete to the first argument.
func onlyFirst(complete cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveDefault
		}
		return complete(cmd, args, typed)
	}
}

// completeTarget lets the shell complete a file name if no target matches, because a target may be given by its path.
func (c *cli) completeTarget(_ *cobra.Command, _ []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return formatCompletions(app.CompleteTarget(c.session, typed)), cobra.ShellCompDirectiveDefault
}

// completeFolder lets the shell complete a file name if no folder matches, for example for a relative path.
func (c *cli) completeFolder(_ *cobra.Command, _ []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return formatCompletions(app.CompleteFolder(c.session, typed)), cobra.ShellCompDirectiveDefault
}

func (c *cli) completeSnapshot(cmd *cobra.Command, args []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
	// A flag that cmd does not have selects nothing.
	var from catalog.Query
	from.Target, _ = cmd.Flags().GetString("target")
	from.Host, _ = cmd.Flags().GetString("from")

	isGiven := func(v app.Completion) bool { return slices.Contains(args, v.Value) }
	found := slices.DeleteFunc(app.CompleteSnapshot(cmd.Context(), c.session, from, typed), isGiven)
	return formatCompletions(found), cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveKeepOrder
}

func formatCompletions(found []app.Completion) (all []cobra.Completion) {
	for _, c := range found {
		all = append(all, cobra.CompletionWithDesc(c.Value, c.About))
	}
	return all
}
