package sources_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/op"
	"coffer/app/sources"
	"coffer/internal/config"
	"coffer/test/testfiles"
)

// addSource runs "coffer add".
func addSource(c *apptest.Machine, o sources.AddOptions, args ...string) error {
	return sources.Add(c.T.Context(), c.Unattended(), c.Open(), args, o)
}

func settingsText(c *apptest.Machine) string {
	c.T.Helper()
	text, err := os.ReadFile(c.File)
	testfiles.Must(c.T, err)
	return string(text)
}

func onSchedule(times ...string) sources.AddOptions {
	return sources.AddOptions{Folder: config.Folder{Schedule: times}}
}

func TestAddChangesSchedule(t *testing.T) {
	for name, general := range map[string][]string{"continuous setup": nil, "setup with a schedule": {"12:00"}} {
		t.Run(name, func(t *testing.T) {
			c, docs := apptest.SetUpWithSchedule(t, general...)
			want := func(schedule ...string) {
				t.Helper()
				if folders := c.Open().Settings.Folders; len(folders) != 1 || !slices.Equal(folders[0].Schedule, schedule) {
					t.Fatalf("want the schedule %q in\n%s", schedule, settingsText(c))
				}
			}
			want(general...)

			testfiles.Must(t, addSource(c, onSchedule("02:30", "Sat 12:00"), docs))
			want("02:30", "Sat 12:00")
			testfiles.Must(t, addSource(c, sources.AddOptions{Folder: config.Folder{Exclude: []string{"*.iso"}}}, docs))
			want("02:30", "Sat 12:00")
			testfiles.Must(t, addSource(c, onSchedule(sources.Continuous), docs))
			want()

			if text := settingsText(c); !strings.Contains(text, "*.iso") || strings.Contains(text, "quiet") {
				t.Errorf("the settings have lost a pattern or gained a default:\n%s", text)
			}
		})
	}
}

func TestAddRefusesInvalidChanges(t *testing.T) {
	c, docs := apptest.SetUpWithSchedule(t)
	testfiles.Must(t, addSource(c, sources.AddOptions{Folder: config.Folder{Before: "true"}}, docs))
	before := settingsText(c)

	for name, err := range map[string]error{
		"an invalid time":         addSource(c, onSchedule("25:00"), docs),
		"continuous hooks":        addSource(c, onSchedule(sources.Continuous), docs),
		"continuous and a time":   addSource(c, onSchedule(sources.Continuous, "02:30"), t.TempDir()),
		"a command for a folder":  addSource(c, sources.AddOptions{As: docs}, "echo", "dump"),
		"a folder without change": addSource(c, sources.AddOptions{}, docs),
	} {
		if cause, _ := op.Explain(err); err == nil || cause != op.BadRequest {
			t.Errorf("%s gives %v", name, err)
		}
	}
	if after := settingsText(c); after != before {
		t.Errorf("the settings have changed:\n%s", after)
	}
}

func TestAddChangesCommand(t *testing.T) {
	c, _ := apptest.SetUpWithSchedule(t)
	dump := sources.AddOptions{As: filepath.Join(c.Home, "dump")}
	testfiles.Must(t, addSource(c, dump, "echo", "first"))
	testfiles.Must(t, addSource(c, onSchedule("04:00"), dump.As))
	testfiles.Must(t, addSource(c, dump, "echo", "second"))
	if err := addSource(c, dump, "false"); err == nil {
		t.Error("a failing command was accepted")
	}

	// The commands from a stolen machine must not run as a test.
	testfiles.Must(t, config.Edit(c.File, func(s *config.Settings) { s.Folders[1].Unapproved = true }))
	if err := addSource(c, dump, "echo", "third"); err == nil || !strings.Contains(err.Error(), "approve") {
		t.Errorf("an unapproved folder gives %v", err)
	}

	got := c.Open().Settings.Folders[1]
	if !slices.Equal(got.Command, []string{"echo", "second"}) || !slices.Equal(got.Schedule, []string{"04:00"}) {
		t.Errorf("the settings are\n%s", settingsText(c))
	}
}

func TestAddReportsReplacedCommands(t *testing.T) {
	c, docs := apptest.SetUpWithSchedule(t)
	add := func(o sources.AddOptions, args ...string) (transcript string) {
		t.Helper()
		user := &apptest.User{T: t}
		s := &op.Session{ConfigFile: c.File, Frontend: user}
		testfiles.Must(t, sources.Add(t.Context(), s, c.Open(), args, o))
		return user.Transcript()
	}

	dump := sources.AddOptions{As: filepath.Join(c.Home, "dump")}
	add(dump, "echo", "shop")
	if got := add(dump, "echo", "shop"); strings.Contains(got, "replaced") || !strings.Contains(got, "every hour") {
		t.Errorf("the same command gives\n%s", got)
	}
	if got := add(dump, "echo", "wiki"); !strings.Contains(got, "no longer runs: echo shop") {
		t.Errorf("another command gives\n%s", got)
	}

	if got := add(sources.AddOptions{Folder: config.Folder{Before: "stop shop", After: "start shop"}}, docs); strings.Contains(got, "replaced") {
		t.Errorf("the first hooks give\n%s", got)
	}
	got := add(sources.AddOptions{Folder: config.Folder{Before: "stop wiki"}}, docs)
	if !strings.Contains(got, "no longer runs: stop shop") || strings.Contains(got, "start shop") {
		t.Errorf("another hook gives\n%s", got)
	}
}
