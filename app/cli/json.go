package cli

import (
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"coffer/app/op"
)

// withoutJSON lists the commands that refuse --json. They print a text in another format, or run until they are
// stopped.
var withoutJSON = []string{
	"coffer", "help", "man", "mount", "notify", "service", "s3", "s3 key",
	"config", "config show", "config edit", "container", "container key", "container probe",
}

// commandName returns the words that select cmd, such as "key print".
func commandName(cmd *cobra.Command) string { return strings.TrimPrefix(cmd.CommandPath(), "coffer ") }

func hasJSON(cmd *cobra.Command) bool {
	name := commandName(cmd)
	return !slices.Contains(withoutJSON, name) && !strings.HasPrefix(name, "completion")
}

// asksForJSON reports whether a command line that cannot be parsed contains --json.
func asksForJSON(args []string) (asks bool) {
	for _, arg := range args {
		if arg == "--" {
			break
		}
		if name, value, hasValue := strings.Cut(arg, "="); name == "--json" {
			enabled, _ := strconv.ParseBool(value) // an invalid value counts as false
			asks = enabled || !hasValue
		}
	}
	return asks
}

// refuseJSON returns the error for a command or flag that does not support --json.
func refuseJSON(what string) error {
	return withHint(op.Usagef("%q does not support JSON output", what), "Run it without --json.")
}

// emitOutcome prints a default JSON result if a command run with --json has printed none. It prints nothing if err is
// a real failure. If err holds only warnings about missing files, they go into the result. In both cases, err is passed
// through.
func (c *cli) emitOutcome(err error) error {
	gaps, failures := op.SplitGaps(err)
	if !c.jsonPending || len(failures) > 0 {
		return err
	}
	return errors.Join(err, c.printJSON(op.OutcomeOf(gaps)))
}

// emitResult prints an operation's result r as JSON if --json is set, and passes the operation's error through. r must be
// a pointer or a slice; if it is nil, nothing is printed.
func (c *cli) emitResult(r any, err error) error {
	if reflect.ValueOf(r).IsNil() {
		return err
	}
	return errors.Join(err, c.emitJSON(r))
}
