package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer"
	"coffer/machine/sheet"
)

var (
	// namedCommand finds a command in quotes, at the end of a hint, or on a line of code in a document.
	namedCommand = regexp.MustCompile("(?m)(?:[\"`>]|: |^    |^\\$ )coffer ([a-z][^\"`<#|\n]*)")
	// commandEnd finds the end of a command in a text.
	commandEnd = regexp.MustCompile(`[,:;&\\]( |$)|\\|%w| %`)
	// lacksValue matches the error for a flag whose value is missing, or is a placeholder.
	lacksValue = regexp.MustCompile(`needs an argument|invalid argument "[A-Z]+"`)
	// advisedCommand finds a setting that people are told to set.
	advisedCommand = regexp.MustCompile("\\bset `?([a-z]+_[a-z_]+)")
)

// TestNamedCommands parses each command that a message, a comment or a document names, and looks for each setting.
func TestNamedCommands(t *testing.T) {
	n := 0
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (len(d.Name()) > 2 && d.Name()[0] == '.' || d.Name() == "testdata" || d.Name() == "tools") {
			return filepath.SkipDir
		}
		switch filepath.Ext(path) {
		case ".go", ".md", ".html", ".toml", ".service":
		default:
			return nil
		}
		if strings.HasSuffix(path, "_test.go") {
			return nil
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, m := range advisedCommand.FindAllStringSubmatch(string(b), -1) {
			if !strings.Contains(coffer.ExampleSettings, m[1]+" = ") {
				t.Errorf("%s: there is no setting %s", path, m[1])
			}
		}
		for _, m := range namedCommand.FindAllStringSubmatch(string(b), -1) {
			if at := commandEnd.FindStringIndex(m[1]); at != nil {
				m[1] = m[1][:at[0]]
			}
			if "coffer "+m[1] == sheet.CardTitle {
				continue
			}
			ours, err := checkCommandLine(strings.Fields(m[1]))
			if err != nil {
				t.Errorf("%s: coffer %s: %v", path, m[1], err)
			}
			if ours {
				n++
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if n < 100 {
		t.Errorf("only %d commands found", n)
	}
}

// checkCommandLine checks the command, flags and arguments in args. ours is false if args do not start with a command of this or
// an earlier version.
func checkCommandLine(args []string) (ours bool, err error) {
	root := newCLI(nil, nil, nil).root()
	if first, _, _ := root.Find(args[:1]); first == root {
		if instead := foreignCommands[args[0]]; instead != "" {
			return true, errors.New("it is now coffer " + instead)
		}
		return false, nil // prose, or a label in a format
	}
	cmd, rest, err := root.Find(args)
	if err != nil {
		return true, err
	}
	if err := cmd.ParseFlags(rest); err != nil && !lacksValue.MatchString(err.Error()) {
		return true, err
	}
	if err := cmd.ValidateArgs(cmd.Flags().Args()); err != nil && !strings.Contains(err.Error(), "missing") {
		return true, err
	}
	return true, nil
}
