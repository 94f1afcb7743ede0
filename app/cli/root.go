package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"

	"coffer"
	"coffer/app/op"
	"coffer/internal/config"
	"coffer/internal/flaghelp"
)

// cli is one run of the command line. It parses flags, calls an operation, and prints the results.
type cli struct {
	session *op.Session

	in       *os.File
	out, err io.Writer

	outErr atomic.Pointer[error] // why [cli.printText] could not write a line

	json        bool // --json
	jsonPending bool // a command runs with --json, and has not printed its result yet

	quiet bool        // --quiet
	muted atomic.Bool // --quiet has hidden the last message, so its details are hidden, too
}

func newCLI(in *os.File, out, err io.Writer) *cli {
	c := &cli{in: in, out: out, err: err}
	c.session = &op.Session{Frontend: terminalFrontend{c}, Stdin: in, NewMeter: c.newMeter}
	return c
}

const rootHelp = `coffer makes encrypted backups of this computer on disks, buckets and SSH servers.
They can be read only with your key.

Run "coffer setup" to get started, or "coffer recover" to restore everything on a new computer.`

func (c *cli) root() *cobra.Command {
	root := &cobra.Command{
		Use:               "coffer",
		Short:             "Make encrypted backups of this computer",
		Long:              rootHelp,
		Version:           coffer.Version(),
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: true},
		Args:              unknownCommand,
		RunE:              func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}

	root.SetOut(c.out)
	root.SetErr(c.err)
	root.SetVersionTemplate("coffer {{.Version}}\n")
	root.SetHelpCommand(&cobra.Command{Use: "help [COMMAND]...", Hidden: true, Args: cobra.ArbitraryArgs, RunE: help})
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return withHint(op.UsageError{Err: err}, cmd.CommandPath()+" --help")
	})

	root.PersistentFlags().StringVar(&c.session.ConfigFile, "config", config.SettingsFile(),
		"path of the settings file; also set by $COFFER_CONFIG")
	root.PersistentFlags().BoolVar(&c.json, "json", false, "print results and errors as JSON")
	root.PersistentFlags().BoolVarP(&c.quiet, "quiet", "q", false, "hide progress and success messages")
	c.addCommands(root)
	cobra.AddTemplateFunc("table", commandTable)
	cobra.AddTemplateFunc("flags", flaghelp.Usages)
	root.SetUsageTemplate(usageTemplate)
	return root
}

// addCommands adds the commands in the order in which the help lists them.
func (c *cli) addCommands(root *cobra.Command) {
	add := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title})
		for _, sub := range commands {
			sub.GroupID = title
			rejectArguments(sub)
		}
		root.AddCommand(commands...)
	}

	cobra.EnableCommandSorting = false
	add("Get started", c.setupCommand(), c.recoverCommand())
	add("Everyday", c.statusCommand(), c.findCommand(), c.restoreCommand(), c.backupCommand(), c.pauseCommand(),
		c.webCommand())
	add("Files", c.addCommand(), c.removeCommand(), c.excludeCommand(), c.purgeCommand())
	add("Targets", c.targetCommand(), c.roomCommand())
	add("Keys", c.passwordCommand(), c.friendsCommand(), c.keyCommand(), c.heirsCommand())
	add("Advanced", c.historyCommand(), c.mountCommand(), c.checkCommand(), c.forgetCommand(), c.dismissCommand(),
		c.importCommand(), c.loadCommand(), c.s3Command(), c.notifyCommand(), c.configCommand(), c.serviceCommand(),
		c.offCommand())
	root.AddCommand(c.manCommand(), c.containerCommand())
}

// rejectArguments makes commands without Args reject all arguments.
func rejectArguments(cmd *cobra.Command) {
	if cmd.Args == nil {
		cmd.Args = argCount(0, 0)
	}
	for _, c := range cmd.Commands() {
		rejectArguments(c)
	}
}

const usageTemplate = `{{if .HasAvailableSubCommands}}{{table .}}{{else}}Usage: {{.UseLine}}
{{end}}{{if .HasExample}}
Examples:
{{.Example}}
{{end}}{{if and .HasParent .HasAvailableLocalFlags}}
Flags:
{{flags .LocalFlags | trimTrailingWhitespaces}}
{{end}}{{if .HasAvailableSubCommands}}
Run "{{.CommandPath}} COMMAND --help" for details about a command.
{{end}}`

// commandTable formats the list of cmd's subcommands, with each group's title next to its first command.
func commandTable(cmd *cobra.Command) string {
	var b strings.Builder
	group := ""
	for _, c := range cmd.Commands() {
		if !c.IsAvailableCommand() {
			continue
		}
		title := ""
		if c.GroupID != group {
			group = c.GroupID
			title = c.GroupID
		}

		// Only the commands at the top have groups.
		if cmd.HasParent() {
			fmt.Fprintf(&b, "  %-10s %s\n", c.Name(), c.Short)
			continue
		}
		fmt.Fprintf(&b, "%-11s %-9s %s\n", title, c.Name(), c.Short)
	}
	return b.String()
}

// foreignCommands maps command names of other programs to coffer's commands.
var foreignCommands = map[string]string{
	"cat":       "restore --to -",
	"copy":      "target add --history",
	"create":    "backup",
	"delete":    "forget",
	"diff":      "history",
	"disable":   "off",
	"doctor":    "status --full",
	"extract":   "restore",
	"init":      "setup",
	"list":      "history",
	"log":       "history",
	"ls":        "find",
	"prune":     "forget --now",
	"repair":    "check --repair",
	"resume":    "pause off",
	"rm":        "remove",
	"search":    "find",
	"skip":      "exclude",
	"snapshots": "history",
	"stats":     "status --full",
	"stop":      "pause",
	"ui":        "web",
	"uninstall": "off",
	"undo":      "restore --undo",
	"unlock":    "recover",
	"verify":    "check",
	"version":   "--version",
}

// unknownCommand returns an error for an unknown command, and suggests a similar one.
func unknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}

	err := op.Usagef("unknown command %q", cmd.CommandPath()+" "+args[0])
	cmd.SuggestionsMinimumDistance = 2
	near := cmd.SuggestionsFor(args[0])
	if known := foreignCommands[args[0]]; known != "" && !cmd.HasParent() {
		near = []string{known}
	}
	if len(near) == 0 {
		return withHint(err, cmd.CommandPath()+" --help")
	}
	return withHint(err, "Did you mean: "+cmd.CommandPath()+" "+near[0])
}

// argCount checks the number of arguments. The error shows the usage of the command.
func argCount(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < least:
			return withHint(op.Usagef("missing argument"), "Usage: "+cmd.UseLine())
		case len(args) > most:
			return withHint(op.Usagef("unexpected argument %q", args[most]), "Usage: "+cmd.UseLine())
		}
		return nil
	}
}

// group returns a command that only contains other commands.
func group(name, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use:   name,
		Short: short,
		Args:  unknownCommand,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(commands...)
	return cmd
}

// help prints the help for the command given by args.
func help(cmd *cobra.Command, args []string) error {
	of, rest, err := cmd.Root().Find(args)
	if err == nil && of.HasSubCommands() {
		err = unknownCommand(of, rest)
	}
	if err != nil {
		return err
	}
	return of.Help()
}

func firstArg(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}
