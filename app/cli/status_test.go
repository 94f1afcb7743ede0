package cli

import (
	"bytes"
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

// A provider that refuses the access key is visible while another problem has the headline.
func TestStatusShowsFailedBackup(t *testing.T) {
	const refusal = "storage returned AccessDenied: Access Denied."
	s := app.Status{Running: true}
	s.Targets = []daemon.TargetStatus{{Name: "backups", Online: true, Backups: []daemon.BackupStatus{{Failures: 1, Error: refusal}}}}
	s.EndpointHealth = &daemon.EndpointHealth{State: daemon.EndpointFailing, Error: refusal}
	s.AddProblem(problem.Problem{Text: "Someone has used up all ten tries."})

	var out bytes.Buffer
	testfiles.Must(t, newCLI(nil, &out, &out).printStatus(&machine.Machine{Settings: new(config.Settings)}, s))
	for _, want := range []string{"the last backup failed\n", "is not working: " + refusal + "\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing:\n%s", want, &out)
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
