package app

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/internal/config"
	"coffer/test/testfiles"
)

// setUpWithSchedule sets up a machine that backs up ~/docs, and returns it with that path.
func setUpWithSchedule(t *testing.T, schedule ...string) (c *testMachine, docs string) {
	c = newTestMachine(t)
	testfiles.Write(t, c.home, "docs/letter", "")
	docs = filepath.Join(c.home, "docs")
	o := SetupOptions{Target: t.TempDir(), Folders: []string{docs}, Schedule: schedule, PaperKey: filepath.Join(t.TempDir(), "key")}
	_, err := c.unattended().Setup(t.Context(), o)
	testfiles.Must(t, err)
	return c, docs
}

// add runs "coffer add".
func (tm *testMachine) add(o AddOptions, args ...string) error {
	return tm.unattended().AddFolder(tm.t.Context(), tm.open(), args, o)
}

func (tm *testMachine) settingsText() string {
	tm.t.Helper()
	text, err := os.ReadFile(tm.file)
	testfiles.Must(tm.t, err)
	return string(text)
}

func onSchedule(times ...string) AddOptions {
	return AddOptions{Folder: config.Folder{Schedule: times}}
}

func TestAddChangesSchedule(t *testing.T) {
	for name, general := range map[string][]string{"continuous setup": nil, "setup with a schedule": {"12:00"}} {
		t.Run(name, func(t *testing.T) {
			c, docs := setUpWithSchedule(t, general...)
			want := func(schedule ...string) {
				t.Helper()
				if folders := c.open().Settings.Folders; len(folders) != 1 || !slices.Equal(folders[0].Schedule, schedule) {
					t.Fatalf("want the schedule %q in\n%s", schedule, c.settingsText())
				}
			}
			want(general...)

			testfiles.Must(t, c.add(onSchedule("02:30", "Sat 12:00"), docs))
			want("02:30", "Sat 12:00")
			testfiles.Must(t, c.add(AddOptions{Folder: config.Folder{Exclude: []string{"*.iso"}}}, docs))
			want("02:30", "Sat 12:00")
			testfiles.Must(t, c.add(onSchedule(Continuous), docs))
			want()

			if text := c.settingsText(); !strings.Contains(text, "*.iso") || strings.Contains(text, "quiet") {
				t.Errorf("the settings have lost a pattern or gained a default:\n%s", text)
			}
		})
	}
}

func TestAddRefusesInvalidChanges(t *testing.T) {
	c, docs := setUpWithSchedule(t)
	testfiles.Must(t, c.add(AddOptions{Folder: config.Folder{Before: "true"}}, docs))
	before := c.settingsText()

	for name, err := range map[string]error{
		"an invalid time":         c.add(onSchedule("25:00"), docs),
		"continuous hooks":        c.add(onSchedule(Continuous), docs),
		"continuous and a time":   c.add(onSchedule(Continuous, "02:30"), t.TempDir()),
		"a command for a folder":  c.add(AddOptions{As: docs}, "echo", "dump"),
		"a folder without change": c.add(AddOptions{}, docs),
	} {
		if cause, _ := Explain(err); err == nil || cause != BadRequest {
			t.Errorf("%s gives %v", name, err)
		}
	}
	if after := c.settingsText(); after != before {
		t.Errorf("the settings have changed:\n%s", after)
	}
}

func TestAddChangesCommand(t *testing.T) {
	c, _ := setUpWithSchedule(t)
	dump := AddOptions{As: filepath.Join(c.home, "dump")}
	testfiles.Must(t, c.add(dump, "echo", "first"))
	testfiles.Must(t, c.add(onSchedule("04:00"), dump.As))
	testfiles.Must(t, c.add(dump, "echo", "second"))
	if err := c.add(dump, "false"); err == nil {
		t.Error("a failing command was accepted")
	}

	// The commands from a stolen machine must not run as a test.
	testfiles.Must(t, config.Edit(c.file, func(s *config.Settings) { s.Folders[1].Unapproved = true }))
	if err := c.add(dump, "echo", "third"); err == nil || !strings.Contains(err.Error(), "approve") {
		t.Errorf("an unapproved folder gives %v", err)
	}

	got := c.open().Settings.Folders[1]
	if !slices.Equal(got.Command, []string{"echo", "second"}) || !slices.Equal(got.Schedule, []string{"04:00"}) {
		t.Errorf("the settings are\n%s", c.settingsText())
	}
}

func TestAddReportsReplacedCommands(t *testing.T) {
	c, docs := setUpWithSchedule(t)
	add := func(o AddOptions, args ...string) (transcript string) {
		t.Helper()
		user := &scriptedUser{t: t}
		a := &App{ConfigFile: c.file, Frontend: user}
		testfiles.Must(t, a.AddFolder(t.Context(), c.open(), args, o))
		return user.transcript()
	}

	dump := AddOptions{As: filepath.Join(c.home, "dump")}
	add(dump, "echo", "shop")
	if got := add(dump, "echo", "shop"); strings.Contains(got, "replaced") || !strings.Contains(got, "every hour") {
		t.Errorf("the same command gives\n%s", got)
	}
	if got := add(dump, "echo", "wiki"); !strings.Contains(got, "no longer runs: echo shop") {
		t.Errorf("another command gives\n%s", got)
	}

	if got := add(AddOptions{Folder: config.Folder{Before: "stop shop", After: "start shop"}}, docs); strings.Contains(got, "replaced") {
		t.Errorf("the first hooks give\n%s", got)
	}
	got := add(AddOptions{Folder: config.Folder{Before: "stop wiki"}}, docs)
	if !strings.Contains(got, "no longer runs: stop shop") || strings.Contains(got, "start shop") {
		t.Errorf("another hook gives\n%s", got)
	}
}
