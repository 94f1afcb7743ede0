package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cpuguy83/go-md2man/v2/md2man"
	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"coffer"
)

// manDate is the date on the manual pages. It is constant, so builds are reproducible.
var manDate = time.Date(2026, time.December, 21, 0, 0, 0, 0, time.UTC)

const settingsPage = `%% "COFFER.TOML" "5" "%s" "coffer" ""
# NAME
coffer.toml - settings of coffer
# DESCRIPTION
` + "```" + `
%s
` + "```" + `
# SEE ALSO
**coffer(1)**, **cofferd(8)**
`

const manTail = `

**Files.** The settings are in ~/.config/coffer/coffer.toml, and the key is in ~/.local/state/coffer. You may delete
~/.cache/coffer. As root, coffer covers the whole computer and uses /etc/coffer/coffer.toml, /var/lib/coffer and
/var/cache/coffer. $COFFER_CONFIG selects another settings file, in which case the key and cache stay in the home folder.

**Exit status.** `

func (c *cli) manCommand() *cobra.Command {
	return &cobra.Command{
		Use: "man DIR", Short: "Write the manual pages", Hidden: true, Args: argCount(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error { return writeManual(cmd.Root(), args[0]) },
	}
}

// writeManual writes a page for each command, and coffer.toml(5).
func writeManual(root *cobra.Command, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	root.DisableAutoGenTag = true
	// The default depends on the machine that builds the manual.
	root.PersistentFlags().Lookup("config").DefValue = ""
	var statuses []string
	for _, e := range exitTexts {
		statuses = append(statuses, fmt.Sprintf("%d: %s", e.code, e.text))
	}
	root.Long += manTail + strings.Join(statuses, "; ") + "."

	settings := fmt.Sprintf(settingsPage, manDate.Format("Jan 2006"), coffer.ExampleSettings)
	if err := os.WriteFile(filepath.Join(dir, "coffer.toml.5"), md2man.Render([]byte(settings)), 0o644); err != nil {
		return err
	}
	return doc.GenManTree(root, &doc.GenManHeader{Section: "1", Date: &manDate, Source: "coffer"}, dir)
}
