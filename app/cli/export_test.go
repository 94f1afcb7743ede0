package cli

import "github.com/spf13/cobra"

const MaxListLines = maxListLines

var CommandName = commandName

func Root() *cobra.Command { return newCLI(nil, nil, nil).root() }

// HasSchema reports whether docs/json describes what a command prints with --json.
func HasSchema(name string) bool {
	return jsonResults[name] != nil || sameSchemaAs[name] != "" || onlyOutcome.MatchString(name)
}
