package cli_test

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

func TestInvalidFlagBeforeJSON(t *testing.T) {
	for line, want := range map[string]bool{
		"status --bogus --json":        true,
		"--bogus --json status":        true,
		"status -Z --json=true":        true,
		"restore --exact=maybe --json": true,
		"status --bogus --json=false":  false,
		"add --bogus -- dump --json":   false,
		"status --bogus":               false,
	} {
		var out strings.Builder
		status := cli.Run(t.Context(), strings.Fields(line), cli.Options{Stdout: &out, Stderr: &out})
		if status != cli.ExitUsage || json.Valid([]byte(out.String())) != want {
			t.Errorf("%s: status %d, %s", line, status, &out)
		}
	}
}

// Each command has a schema and prints JSON, or refuses --json. The commands run one after the other on one machine.
func TestEachCommandHasJSONOrRefuses(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("more/letter", "dear")
	p.Coffer(cli.ExitOK, "backup")
	letter := p.Path("more/letter")
	succeedsWith := map[string][]string{
		"find": {"letter"}, "restore": {letter}, "add": {letter}, "remove": {letter}, "target add": {t.TempDir()},
		"config test": {},
	}

	try := func(args ...string) (status int, refused bool) {
		cmd := p.Cmd(append(args, "--json")...)
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		stdout, err := cmd.Output()
		failed := err != nil && len(stdout) == 0 && json.Valid(stderr.Bytes())
		if !failed && !json.Valid(stdout) {
			t.Errorf("%q: %v\n%s%s", args, err, stdout, &stderr)
		}
		status = cmd.ProcessState.ExitCode()
		return status, failed && status == cli.ExitUsage && strings.Contains(stderr.String(), "does not support JSON")
	}

	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		name := cli.CommandName(c)
		args, mustSucceed := succeedsWith[name]
		for c.ValidateArgs(args) != nil && len(args) < 3 {
			args = append(args, p.Path("nothing"))
		}

		status, refused := try(append(strings.Fields(c.CommandPath())[1:], args...)...)
		hasSchema := cli.HasSchema(name)
		if refused == hasSchema || (mustSucceed && status != cli.ExitOK) {
			t.Errorf("%s: status %d, refuses --json: %t, has a schema: %t", name, status, refused, hasSchema)
		}
		for _, sub := range c.Commands() {
			visit(sub)
		}
	}
	visit(cli.Root())

	for _, args := range [][]string{{"help"}, {"completion", "bash"}, {"restore", letter, "--to", "-"}} {
		if _, refused := try(args...); !refused {
			t.Errorf("%q accepts --json", args)
		}
	}
}
