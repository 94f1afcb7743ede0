package clitest

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine/setup"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// WantFile checks the content of a file in the home folder.
func (p *User) WantFile(name, want string) {
	p.T.Helper()
	got, err := os.ReadFile(p.Path(name))
	if err != nil || string(got) != want {
		p.T.Errorf("%s contains %q (%v), want %q", name, got, err, want)
	}
}

// WantGap runs a command that must print a gap containing text, and must not report success.
func (p *User) WantGap(text string, status int, args ...string) string {
	p.T.Helper()
	got := p.Coffer(status, args...)
	if !strings.Contains(got, text) || strings.Contains(got, "✓") {
		p.T.Errorf("coffer %s prints\n%s\nwant %q, and no check mark", strings.Join(args, " "), got, text)
	}
	return got
}

// RestoreHint matches a suggested restore. Its group is the arguments for coffer.
var RestoreHint = regexp.MustCompile(`: coffer (restore .*)`)

// RunHint lets a shell run the restore that an output suggests.
func (p *User) RunHint(output string) {
	p.T.Helper()
	found := RestoreHint.FindStringSubmatch(output)
	if found == nil {
		p.T.Fatalf("there is no hint in\n%s", output)
	}

	coffer := p.Cmd()
	shell := exec.CommandContext(p.T.Context(), "sh", "-c", `"$0" `+found[1], coffer.Path)
	shell.Env = coffer.Env
	out, err := shell.CombinedOutput()
	if err != nil {
		p.T.Fatalf("coffer %s: %v\n%s", found[1], err, out)
	}
}

// WantIncomplete runs a command that must end with a gap that contains text, and must not report success.
func (p *User) WantIncomplete(text string, args ...string) {
	p.T.Helper()
	got := p.Coffer(cli.ExitIncomplete, args...)
	if strings.Contains(got, "✓") || !strings.Contains(got, text) {
		p.T.Errorf("coffer %s prints\n%s\nwant %q and no check mark", strings.Join(args, " "), got, text)
	}
}

// WantOutput checks that a command prints a text.
func (p *User) WantOutput(want string, status int, args ...string) {
	p.T.Helper()
	if got := p.Coffer(status, args...); !strings.Contains(got, want) {
		p.T.Errorf("coffer %s prints\n%swant %q", strings.Join(args, " "), got, want)
	}
}

// WantNoFile checks that a path in the home folder does not exist.
func (p *User) WantNoFile(name string) {
	p.T.Helper()
	if _, err := os.Lstat(p.Path(name)); !os.IsNotExist(err) {
		p.T.Errorf("%s is there: %v", name, err)
	}
}

// DescribeRecovery describes the settings and the letter of p, for [FlowCase.End].
func (p *User) DescribeRecovery(*FlowRun) string {
	return fmt.Sprintf("%s\nkeys %d\nletter %s", p.Summary(), len(p.Ring().Own), p.Read("letter"))
}

// Summary describes the folders, the targets and the unlock methods. The key must open each target.
func (p *User) Summary() string {
	p.T.Helper()
	var lines []string
	settings := p.Settings()
	for _, f := range settings.Folders {
		lines = append(lines, "folder "+f.Name)
	}
	for _, t := range settings.Targets {
		_, err := setup.ReadPublic(p.T.Context(), t, p.Ring().Own[0])
		testfiles.Must(p.T, err)
		lines = append(lines, "place "+t.Name)
	}
	for _, kind := range []string{keyring.MethodPaper, keyring.MethodPassword, keyring.MethodHeirs} {
		if p.Ring().Profile.Has(kind) {
			lines = append(lines, "way "+kind)
		}
	}
	return strings.Join(lines, "\n")
}

// sheetStatusIn returns what the output of "status --json" says about the recovery sheet, such as "warning: TEXT", or "".
func sheetStatusIn(t *testing.T, output string) string {
	t.Helper()
	var s Status
	testfiles.Must(t, json.NewDecoder(strings.NewReader(output)).Decode(&s))
	for _, p := range s.Problems {
		if p.Kind == problem.Sheet {
			reason := strings.TrimPrefix(p.Text, "Print a new recovery sheet, because ")
			return p.Severity.String() + ": " + strings.TrimSuffix(reason, ".")
		}
	}
	return ""
}

// WantSheetStatus fails unless the status says want about the sheet. The service must not run.
func (p *User) WantSheetStatus(want string) {
	p.T.Helper()
	if got := sheetStatusIn(p.T, p.Coffer(cli.ExitFailed, "status", "--json")); got != want {
		p.T.Fatalf("the sheet is %q, want %q", got, want)
	}
}

// WantTranscript runs coffer and compares what it prints with lines of a transcript.
func (p *User) WantTranscript(want string, args ...string) {
	p.T.Helper()
	got := strings.TrimSpace(p.Coffer(cli.ExitOK, args...))
	if !testuser.Transcript(want).MatchString(got) {
		p.T.Errorf("coffer %s prints\n%s\nwant\n%s", strings.Join(args, " "), got, want)
	}
}

// WantOnlyFiles checks that dir contains exactly these files and folders, in the order of their names.
func WantOnlyFiles(t *testing.T, dir string, want ...string) {
	t.Helper()
	var got []string
	testfiles.Must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		got = append(got, path)
		return err
	}))
	if !slices.Equal(got[1:], want) {
		t.Errorf("the machine has %q, want %q", got[1:], want)
	}
}
