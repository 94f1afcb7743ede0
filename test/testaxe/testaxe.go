// Package testaxe runs axe-core in a browser to find accessibility violations.
package testaxe

import (
	"os"
	"path/filepath"
	"testing"

	"coffer/test/testuser"
)

// start launches a check of the page. Its result appears in window.barriers.
const start = `window.barriers = null;
axe.run({ preload: false, resultTypes: ["violations"] }).then(
	(result) => (barriers = result.violations.flatMap((v) => v.nodes.map((n) => v.id + ": " + n.html))),
	(error) => (barriers = [String(error)]));
""`

// Check fails t if the current screen, called name in the error, has accessibility violations. value evaluates a
// JavaScript expression in the browser and returns the result as a string.
func Check(t testing.TB, name string, value func(expression string) string) {
	t.Helper()
	if value("typeof axe") == "undefined" {
		script, err := os.ReadFile(filepath.Join(testuser.Build(t, "test/axe", `tools/axe.sh "$OUT"`), "axe.min.js"))
		if err != nil {
			t.Fatal(err)
		}
		value(string(script) + `; ""`)
	}

	value(start)
	testuser.Eventually(t, "axe-core", func() bool { return value("String(barriers !== null)") == "true" })
	if found := value(`barriers.join("\n")`); found != "" {
		t.Errorf("axe-core finds on the screen %q:\n%s", name, found)
	}
}
