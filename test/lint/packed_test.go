//go:build lint

package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

const (
	hiddenStatement = "an if must not hide a statement; put it on a line of its own"
	mixedCondition  = "&& and || need brackets or names"
)

// TestNoPackedCode keeps two forms that readers get wrong out of the code. Test files may use them.
func TestNoPackedCode(t *testing.T) {
	for _, file := range goFiles(t) {
		if file.isTest() {
			continue
		}
		for _, place := range packedPlaces(file) {
			t.Error(place)
		}
	}
}

func TestPackedCodeIsFound(t *testing.T) {
	for code, want := range map[string]string{
		"if w.Flush(); err != nil {}":               hiddenStatement,
		"if n++; n > 3 {}":                          hiddenStatement,
		"if done <- true; ok {}":                    hiddenStatement,
		"if s.total = 0; err != nil {}":             hiddenStatement,
		"if s.total = 0; s.closed {}":               hiddenStatement,
		"if ok {} else if reset(); failed {}":       hiddenStatement,
		"go func() { if reset(); failed {} }()":     hiddenStatement,
		"if a && b || c {}":                         mixedCondition,
		"ok := a || b && c":                         mixedCondition,
		"for (a || b && c) && d {}":                 mixedCondition,
		"if err := f(); err != nil {}":              "",
		"if s.file, err = open(); err != nil {}":    "",
		"if s.err = s.file.Sync(); s.err != nil {}": "",
		"if *n = count(); *n > 0 {}":                "",
		"if (a && b) || c {}":                       "",
		"if a && (b || c) && d {}":                  "",
		"if a || b || f(c && d) {}":                 "",
	} {
		file := parseGo(t, "f.go", []byte("package p; func f() { "+code+" }"))
		got := strings.TrimPrefix(strings.Join(packedPlaces(file), "\n"), "f.go:1: ")
		if got != want {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

// packedPlaces returns the position and the fault of each packed place in a file.
func packedPlaces(file goFile) (places []string) {
	report := func(node ast.Node, fault string) {
		line := file.positions.Position(node.Pos()).Line
		places = append(places, fmt.Sprintf("%s:%d: %s", file.name, line, fault))
	}

	for node := range ast.Preorder(file.syntax) {
		switch node := node.(type) {
		case *ast.IfStmt:
			if hidesStatement(node) {
				report(node, hiddenStatement)
			}
		case *ast.BinaryExpr:
			if node.Op == token.LOR && (isAnd(node.X) || isAnd(node.Y)) {
				report(node, mixedCondition)
			}
		}
	}
	return places
}

// hidesStatement reports whether an if starts with a statement that does more than provide a value for it. The
// statement may declare variables, or assign something that the condition reads.
func hidesStatement(statement *ast.IfStmt) bool {
	if statement.Init == nil {
		return false
	}
	assignment, ok := statement.Init.(*ast.AssignStmt)
	if !ok {
		return true
	}
	if assignment.Tok == token.DEFINE {
		return false
	}

	isRead := func(assigned ast.Expr) bool { return contains(statement.Cond, assigned) }
	return !slices.ContainsFunc(assignment.Lhs, isRead)
}

// contains reports whether an expression has a part with the same text as part.
func contains(whole, part ast.Expr) bool {
	text := types.ExprString(part)
	for node := range ast.Preorder(whole) {
		if expression, ok := node.(ast.Expr); ok && types.ExprString(expression) == text {
			return true
		}
	}
	return false
}

// isAnd reports whether an expression is an && without brackets around it.
func isAnd(expression ast.Expr) bool {
	binary, ok := expression.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}
