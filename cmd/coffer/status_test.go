package main

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"coffer/app"
	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/test/testfiles"
)

// problems returns the list of problems that "coffer status" shows.
func (p *testUser) problems() problem.List {
	p.t.Helper()
	s, err := app.ReadStatus(p.t.Context(), p.open(), false)
	testfiles.Must(p.t, err)
	return s.Problems
}

func hasKind(all problem.List, kind problem.Kind) bool {
	return slices.ContainsFunc(all, func(p problem.Problem) bool { return p.Kind == kind })
}

// The status names all problems. The headline mentions only one. A name cannot add a line.
func TestStatusProblems(t *testing.T) {
	const forged = "A\n✓ Fine"
	s := app.Status{Running: true}
	s.Folders = []daemon.FolderStatus{{Name: forged}}
	s.AddProblem(problem.Problem{Severity: problem.Warning, Text: "Changes in ~ are found once an hour."})
	s.AddProblem(problem.Problem{Text: `"Backup" is full.`})
	s.AddProblem(problem.Problem{Severity: problem.Info, Text: "Your old key still has your vote."})
	s.AddProblem(problem.Problem{Severity: problem.Info, Text: forged, Hint: advice.Say(forged)})

	var out bytes.Buffer
	testfiles.Must(t, newCLI(nil, &out, &out).printStatus(&machine.Machine{Settings: new(config.Settings)}, s))
	if strings.Count(out.String(), "A ✓ Fine") != 3 {
		t.Errorf("a name has added a line:\n%s", &out)
	}
	for _, p := range s.Problems[:3] {
		if strings.Count(out.String(), p.Text) != 1 {
			t.Errorf("%q is not there once:\n%s", p.Text, &out)
		}
	}
}

// Only an error makes the verdict bad.
func TestStatusVerdict(t *testing.T) {
	good := daemon.Headline{State: "ok", Text: "Everything is backed up"}
	pending := daemon.Headline{State: "waiting", Text: "A backup is about to start"}
	for _, c := range []struct {
		headline daemon.Headline
		severity problem.Severity
		sign     string
		ok       bool
	}{
		{good, problem.Info, "✓", true},
		{good, problem.Warning, "✓", true},
		{pending, problem.Warning, "○", true},
		{good, problem.Error, "!", false},
		{pending, problem.Error, "!", false},
	} {
		var s app.Status
		s.Headline = c.headline
		s.AddProblem(problem.Problem{Severity: c.severity})
		if got := statusOf(new(machine.Machine), s); !strings.HasPrefix(got.Text, c.sign) || got.OK != c.ok {
			t.Errorf("got %q and ok %v, want %s and %v", got.Text, got.OK, c.sign, c.ok)
		}
	}
}

// Without the service, the status knows what commands have found.
func TestStatusRemembersCommands(t *testing.T) {
	p := newSetUpUser(t)
	p.wantOutput("not backed up yet", exitFailed, "status")
	p.saveLetter("dear")
	if got := p.run(exitFailed, "status"); !strings.Contains(got, "last backed up") || strings.Contains(got, "damaged") {
		t.Errorf("after a backup:\n%s", got)
	}

	p.removeParity("target")
	p.corrupt("target/repo/*/packs/*/*")
	p.run(exitDamaged, "check")
	p.wantOutput(`Backups on "target" are damaged`, exitFailed, "status")
	p.wantOutput("The disk may be failing, so replace it.", exitOK, "backup")

	p.run(exitOK, "check", "--repair")
	if hasKind(p.problems(), problem.Damage) {
		t.Errorf("after the repair: %+v", p.problems())
	}
}
