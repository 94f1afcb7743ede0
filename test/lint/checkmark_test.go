//go:build lint

package lint

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Each program has one literal with a check mark, so that no command can report success without considering its gaps.
func TestCheckMarkOncePerProgram(t *testing.T) {
	allowed := []string{"cmd/coffer-restore/main.go", "cmd/coffer-vault/conclude.go", "daemon/verdict.go", "internal/ask/terminal.go"}
	top := os.DirFS(".")
	var found []string
	err := fs.WalkDir(top, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (name == "test/clitest" || name != "." && strings.HasPrefix(entry.Name(), ".")):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}

		source, err := fs.ReadFile(top, name)
		for range countCheckMarks(source) {
			found = append(found, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(found, allowed) {
		t.Errorf("these files have a check mark: %q, want only %q", found, allowed)
	}
}

// countCheckMarks counts the literals in Go source that contain a check mark, even as an escape sequence.
func countCheckMarks(source []byte) (n int) {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, 0)
	for {
		_, kind, literal := s.Scan()
		if kind == token.EOF {
			return n
		}
		text, err := strconv.Unquote(literal)
		if err == nil && strings.Contains(text, "✓") {
			n++
		}
	}
}
