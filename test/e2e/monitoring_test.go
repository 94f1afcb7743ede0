package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// wantMonitoredMetrics fails the test if an alert or a dashboard uses a metric that does not exist.
func wantMonitoredMetrics(t *testing.T, scraped string) {
	t.Helper()
	files, err := filepath.Glob("../../configs/monitoring/*")
	must(t, err)
	name := regexp.MustCompile(`\bcoffer_[a-z0-9_]+`)
	asked := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(t, err)
		for _, n := range name.FindAllString(string(text), -1) {
			asked++
			if !strings.Contains(scraped, "# TYPE "+strings.TrimSuffix(n, "_bucket")+" ") {
				t.Errorf("%s asks for %s, which no program has", filepath.Base(file), n)
			}
		}
	}
	if asked < 40 {
		t.Errorf("only %d names of metrics found in the files: the search has a fault", asked)
	}
}
