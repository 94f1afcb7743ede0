//go:build lint

package lint

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const architecture = "docs/design/architecture.md"

var (
	// relativeLink matches the file of a link in Markdown, without its anchor.
	relativeLink = regexp.MustCompile(`\]\(([^)#:\s]+)[)#]`)

	// quotedPath matches a path in backticks, such as backup/create.go.
	quotedPath = regexp.MustCompile("`([a-z0-9-]+(?:/[a-z0-9_-]+)+(?:\\.[a-z]+)?)`")

	// quotedGoFile matches a Go file in backticks without its folder.
	quotedGoFile = regexp.MustCompile("`([a-z0-9_]+\\.go)`")
)

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

func TestLinksLeadToFiles(t *testing.T) {
	for _, document := range projectFiles(t, ".md") {
		for _, link := range relativeLink.FindAllStringSubmatch(string(readFile(t, document)), -1) {
			if !exists(path.Join(path.Dir(document), link[1])) {
				t.Errorf("%s links to %s, which does not exist", document, link[1])
			}
		}
	}
}

// A path that starts with a top-level folder of the project must exist.
func TestNamedPathsExist(t *testing.T) {
	for _, document := range projectFiles(t, ".md") {
		for _, quoted := range quotedPath.FindAllStringSubmatch(string(readFile(t, document)), -1) {
			name := quoted[1]
			top, _, _ := strings.Cut(name, "/")
			isOurs := exists(top) && top != "bin" && top != "dist"
			if isOurs && !exists(name) {
				t.Errorf("%s names %s, which does not exist", document, name)
			}
		}
	}
}

func TestArchitectureMatchesTree(t *testing.T) {
	text := string(readFile(t, architecture))
	var packages, baseNames []string
	for _, name := range projectFiles(t, ".go") {
		baseNames = append(baseNames, path.Base(name))

		pkg := path.Dir(name)
		if pkg != "." && !strings.HasSuffix(name, "_test.go") && !within(pkg, "test") {
			packages = append(packages, pkg)
		}
	}

	slices.Sort(packages)
	for _, pkg := range slices.Compact(packages) {
		if !strings.Contains(text, "`"+pkg+"`") {
			t.Errorf("%s does not name the package %s", architecture, pkg)
		}
	}
	for _, quoted := range quotedGoFile.FindAllStringSubmatch(text, -1) {
		if !slices.Contains(baseNames, quoted[1]) {
			t.Errorf("%s names %s, which does not exist", architecture, quoted[1])
		}
	}
}
