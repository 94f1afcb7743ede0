package cli_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
)

// completions returns what a shell would offer for the last of args.
func completions(p *clitest.User, args ...string) (values []string) {
	p.T.Helper()
	for line := range strings.Lines(p.Coffer(cli.ExitOK, append([]string{"__complete"}, args...)...)) {
		if strings.HasPrefix(line, ":") {
			break
		}
		value, _, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		values = append(values, value)
	}
	return values
}

func TestCompletionsOfNames(t *testing.T) {
	need.Slow(t)
	if got := completions(clitest.NewUser(t), "forget", ""); len(got) > 0 {
		t.Errorf("without a setup: %q", got)
	}

	p := clitest.NewSetUpUser(t)
	p.SaveLetter("first")
	p.SaveLetter("second")
	ids := regexp.MustCompile(`\b[0-9a-f]{8}\b`).FindAllString(p.Coffer(cli.ExitOK, "history"), -1)
	if len(ids) < 2 {
		t.Fatalf("the history has the IDs %q", ids)
	}

	// Completions need no target.
	testfiles.Must(t, os.Rename(p.Path("target"), p.Path("elsewhere")))
	target := []string{"target"}
	for line, want := range map[string][]string{
		"room ":                      target,
		"target edit t":              target,
		"target move ":               target,
		"target remove ":             target,
		"s3 move ":                   target,
		"check --target ":            target,
		"restore --target ":          target,
		"target remove x":            nil,
		"target move target ":        nil,
		"setup --target ":            nil,
		"backup ":                    {p.Home},
		"dismiss ":                   {p.Home},
		"load ":                      {p.Home},
		"notify ping ":               {p.Home},
		"remove ~":                   {"~"},
		"exclude --folder ":          {p.Home},
		"forget ":                    ids,
		"forget " + ids[0] + " ":     ids[1:],
		"restore --at " + ids[1][:7]: ids[1:2],
		"forget --target other ":     nil,
		"forget --from other ":       nil,
	} {
		if got := completions(p, strings.Split(line, " ")...); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}
