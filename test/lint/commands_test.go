//go:build lint

package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// commandLine matches a subcommand of coffer or coffer-vault, as a hint would spell it out.
var commandLine = regexp.MustCompile(`\bcoffer (setup|recover|status|find|restore|backup|pause|web|add|remove|exclude|` +
	`target|password|friends|key|heirs|history|mount|check|forget|dismiss|import|load|s3|notify|config|service|off|` +
	`container|room|purge)\b|\bcoffer-vault (up|down|status|cluster|export|import)\b`)

// Below the front ends, code suggests an action from internal/action, so that the web UI can offer it as a button.
func TestOnlyFrontEndsSpellCommands(t *testing.T) {
	exempt := []string{"app/cli", "app/web", "cmd", "internal/action", "test", "tools"}

	// These strings are titles or belong to stored formats, and only look like commands.
	labels := []string{"coffer password card", "coffer heirs ", "coffer target", "coffer s3"}

	files := token.NewFileSet()
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (slices.Contains(exempt, name) || name != "." && strings.HasPrefix(entry.Name(), ".")):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}

		file, err := parser.ParseFile(files, name, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for node := range ast.Preorder(file) {
			literal, ok := node.(*ast.BasicLit)
			if !ok || literal.Kind != token.STRING {
				continue
			}
			text, _ := strconv.Unquote(literal.Value)
			if command := commandLine.FindString(text); command != "" && !slices.Contains(labels, text) {
				t.Errorf("%s spells out %q; use internal/action", files.Position(literal.Pos()), command)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
