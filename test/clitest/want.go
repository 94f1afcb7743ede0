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
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// WantFile checks the content of a file in the home folder.
func (u *User) WantFile(name, want string) {
	u.T.Helper()
	got, err := os.ReadFile(u.Path(name))
	if err != nil || string(got) != want {
		u.T.Errorf("%s contains %q (%v), want %q", name, got, err, want)
	}
}

// WantGap runs a command that must print a gap containing text, and must not report success.
func (u *User) WantGap(text string, status int, args ...string) string {
	u.T.Helper()
	got := u.Coffer(status, args...)
	if !strings.Contains(got, text) || strings.Contains(got, "✓") {
		u.T.Errorf("coffer %s prints\n%s\nwant %q, and no check mark", strings.Join(args, " "), got, text)
	}
	return got
}

// RestoreHint matches a suggested restore. Its group is the arguments for coffer.
var RestoreHint = regexp.MustCompile(`: coffer (restore .*)`)

// RunHint lets a shell run the restore that an output suggests.
func (u *User) RunHint(output string) {
	u.T.Helper()
	found := RestoreHint.FindStringSubmatch(output)
	if found == nil {
		u.T.Fatalf("there is no hint in\n%s", output)
	}

	coffer := u.Cmd()
	shell := exec.CommandContext(u.T.Context(), "sh", "-c", `"$0" `+found[1], coffer.Path)
	shell.Env = coffer.Env
	out, err := shell.CombinedOutput()
	if err != nil {
		u.T.Fatalf("coffer %s: %v\n%s", found[1], err, out)
	}
}

// WantIncomplete runs a command that must end with a gap that contains text, and must not report success.
func (u *User) WantIncomplete(text string, args ...string) {
	u.T.Helper()
	got := u.Coffer(cli.ExitIncomplete, args...)
	if strings.Contains(got, "✓") || !strings.Contains(got, text) {
		u.T.Errorf("coffer %s prints\n%s\nwant %q and no check mark", strings.Join(args, " "), got, text)
	}
}

// WantOutput checks that a command prints a text.
func (u *User) WantOutput(want string, status int, args ...string) {
	u.T.Helper()
	if got := u.Coffer(status, args...); !strings.Contains(got, want) {
		u.T.Errorf("coffer %s prints\n%swant %q", strings.Join(args, " "), got, want)
	}
}

// WantNoFile checks that a path in the home folder does not exist.
func (u *User) WantNoFile(name string) {
	u.T.Helper()
	if _, err := os.Lstat(u.Path(name)); !os.IsNotExist(err) {
		u.T.Errorf("%s is there: %v", name, err)
	}
}

// DescribeRecovery describes the settings and the letter of u, for [FlowCase.End].
func (u *User) DescribeRecovery(*FlowRun) string {
	return fmt.Sprintf("%s\nkeys %d\nletter %s", u.Summary(), len(u.Ring().Own), u.Read("letter"))
}

// Summary describes the folders, the targets and the unlock methods. The key must open each target.
func (u *User) Summary() string {
	u.T.Helper()
	var lines []string
	settings := u.Settings()
	for _, f := range settings.Folders {
		lines = append(lines, "folder "+f.Name)
	}
	for _, t := range settings.Targets {
		_, err := setup.ReadPublic(u.T.Context(), t, u.Ring().Own[0])
		testfiles.Must(u.T, err)
		lines = append(lines, "place "+t.Name)
	}
	for _, kind := range []string{keyring.MethodPaper, keyring.MethodPassword, keyring.MethodHeirs} {
		if u.Ring().Profile.Has(kind) {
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
			_, reason, _ := strings.Cut(p.Text, ", because ")
			return p.Severity.String() + ": " + strings.TrimSuffix(reason, ".")
		}
	}
	return ""
}

// WantSheetStatus fails unless the status says want about the sheet. The service must not run.
func (u *User) WantSheetStatus(want string) {
	u.T.Helper()
	if got := sheetStatusIn(u.T, u.Coffer(cli.ExitFailed, "status", "--json")); got != want {
		u.T.Fatalf("the sheet is %q, want %q", got, want)
	}
}

// WantTranscript runs coffer and compares what it prints with lines of a transcript.
func (u *User) WantTranscript(want string, args ...string) {
	u.T.Helper()
	got := strings.TrimSpace(u.Coffer(cli.ExitOK, args...))
	if !testuser.Transcript(want).MatchString(got) {
		u.T.Errorf("coffer %s prints\n%s\nwant\n%s", strings.Join(args, " "), got, want)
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

// WantFileSet checks the paths of a set, relative to ~/files.
func (u *User) WantFileSet(what string, set catalog.FileSet, want ...string) {
	u.T.Helper()
	var got []string
	for _, path := range set.Paths {
		got = append(got, strings.TrimPrefix(path, u.Path("files")+"/"))
	}
	slices.Sort(got)
	if !slices.Equal(got, want) || set.Count != len(want) {
		u.T.Errorf("%s: got %d, %q; want %q", what, set.Count, got, want)
	}
}
