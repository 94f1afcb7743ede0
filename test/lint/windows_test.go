//go:build lint

package lint

import (
	"os"
	"testing"

	"golang.org/x/tools/go/packages"
)

// TestTypesOnWindows type-checks all code and tests for Windows. It works from the sources, because compiling them takes
// minutes.
func TestTypesOnWindows(t *testing.T) {
	config := &packages.Config{
		Mode:       packages.NeedName | packages.NeedImports | packages.NeedDeps | packages.NeedTypes | packages.NeedSyntax,
		Env:        append(os.Environ(), "GOOS=windows", "CGO_ENABLED=0"),
		BuildFlags: []string{"-tags=exhaustive,kernel,kubernetes,lint,pebblegozstd"},
		Tests:      true,
	}
	loaded, err := packages.Load(config, "./...")
	if err != nil || len(loaded) == 0 {
		t.Fatalf("loaded %d packages: %v", len(loaded), err)
	}

	for p := range packages.Postorder(loaded) {
		for _, err := range p.Errors {
			t.Error(err)
		}
	}
}
