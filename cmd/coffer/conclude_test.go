package main

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/app"
	"coffer/backup/report"
	"coffer/test/need"
	"coffer/test/testuser"
)

// Gaps and errors of several parts are each printed once. Damage decides the exit status.
func TestConcludeJoinedErrors(t *testing.T) {
	var out bytes.Buffer
	a := newCLI(nil, &out, &out)
	err := errors.Join(
		a.ReportGaps([]report.Gap{{Kind: "other", Text: "One is missing."}}),
		a.ReportGaps([]report.Gap{{Kind: report.Damage, Text: "One is damaged."}}),
		errors.New("the third has failed"),
	)

	const want = "! One is missing.\n! One is damaged.\n✗ The third has failed.\n"
	if status := a.finish(err); status != exitDamaged || out.String() != want {
		t.Errorf("status %d:\n%s", status, &out)
	}
	if gaps, failures := app.SplitGaps(err); len(gaps) != 2 || len(failures) != 1 {
		t.Errorf("got %+v and %v", gaps, failures)
	}
}

// wantIncomplete runs a command that must end with a gap that contains text, and must not report success.
func (p *testUser) wantIncomplete(text string, args ...string) {
	p.t.Helper()
	got := p.run(exitIncomplete, args...)
	if strings.Contains(got, "✓") || !strings.Contains(got, text) {
		p.t.Errorf("coffer %s prints\n%s\nwant %q and no check mark", strings.Join(args, " "), got, text)
	}
}

// startService runs the service until the test ends.
func (p *testUser) startService() {
	p.t.Helper()
	testuser.StartProcess(p.t, p.command("service")).WaitUntil("the service answers", func() bool {
		out, _ := p.command("status").Output()
		return len(out) > 0 && !bytes.Contains(out, []byte("is not running"))
	})
}

func TestCheckWithoutOneTarget(t *testing.T) {
	p := newSetUpUser(t)
	p.addSecondTarget()
	p.saveLetter("dear")
	p.check(os.Rename(p.path("second"), p.path("away")))

	out, _ := p.command("check", "--json").Output()
	var got app.CheckResult
	p.check(json.Unmarshal(out, &got))
	if got.OK || len(got.Gaps) != 1 || got.Gaps[0].Kind != "failed" {
		t.Errorf("got %s", out)
	}
	p.wantOutput(`✓ "target" is intact`, exitIncomplete, "check")
}

func TestHistoryNotCopied(t *testing.T) {
	p := newSetUpUser(t)
	p.saveLetter("dear")
	p.check(os.Rename(p.path("target"), p.path("away")))
	p.wantIncomplete("! Not all earlier backups were copied", "target", "add", "--history", t.TempDir())
}

// The test goes to a webhook that was added a moment ago, with and without the service.
func TestConfigTest(t *testing.T) {
	need.Slow(t)
	for _, runs := range []bool{false, true} {
		var calls atomic.Int32
		hook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) }))
		defer hook.Close()
		p := newSetUpUser(t)
		if runs {
			p.startService()
		}
		p.check(os.WriteFile(p.path("url"), []byte(hook.URL), 0o600))
		p.Append(".config/coffer/coffer.toml", fmt.Sprintf("\n[notify.webhook]\nurl_file = %q\n", p.path("url")))

		p.wantOutput("A test notification was sent to: webhook", exitOK, "config", "test")
		if calls.Load() != 1 {
			t.Errorf("%d calls of the webhook", calls.Load())
		}

		hook.Close()
		p.wantIncomplete("! The test notification did not reach webhook", "config", "test")
	}
}

// The user deletes the only backup while the service cannot make another one.
func TestStatusIsBadWithoutBackup(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.startService()
	p.saveLetter("dear")
	p.run(exitOK, "pause")
	for _, free := range [][]string{{"forget", "--yes"}, {"forget", "--yes", "--now"}} {
		p.run(exitOK, "backup")
		p.run(exitOK, append(free, p.backupIDs("target")...)...)
		p.wantOutput("not backed up yet", exitOK, "status")
	}
}

// A video in two backups has filled the disk. The printed command frees its space.
func TestFullDiskAdvice(t *testing.T) {
	need.Slow(t)
	p, disk := newTestUser(t), testuser.PlugIn(t, "Full")
	p.run(exitOK, "setup", "--yes", "--target", disk.Path, "--paper-key", filepath.Join(t.TempDir(), "key"))
	const size = 16 << 20
	noise := func() string {
		data := make([]byte, size)
		rand.Read(data)
		return string(data)
	}
	p.write("film", noise())
	p.saveLetter("dear")
	p.saveLetter("hello")
	p.check(os.Remove(p.path("film")))
	p.saveLetter("goodbye")
	if got := p.run(exitOK, "forget", "--now"); strings.Contains(got, "was full") {
		t.Errorf("advice for a disk with room:\n%s", got)
	}

	testuser.Shell(t, disk.Path, fmt.Sprintf("fallocate -l $(($(stat -f -c '%%f * %%S' .) - %d)) filler", size*3/4))
	p.write("photos", noise())
	p.wantOutput("is full", exitIncomplete, "backup")

	p.wantOutput("coffer room Full", exitOK, "forget", "--now")
	got := p.run(exitOK, "room")
	advice := regexp.MustCompile(`\n  17 MB: Delete 2 backups of ~, .*\n(?:    !.*\n)?    coffer (forget .*)\n`).FindStringSubmatch(got)
	if advice == nil {
		t.Fatalf("got\n%s", got)
	}
	p.run(exitOK, append(strings.Fields(advice[1]), "--yes")...)
	p.run(exitOK, "backup")
	if got := p.run(exitOK, "forget", "--now"); strings.Contains(got, "was full") {
		t.Errorf("advice after a backup has found room:\n%s", got)
	}
}

// A target that lacks the last change of the sheets still accepts the old ones.
func TestSheetsNotRemovedEverywhere(t *testing.T) {
	p := newSetUpUser(t)
	p.Append(".config/coffer/coffer.toml", "\n[heirs]\nowner = 'Anna'\npeople = ['Ben', 'Clara', 'Emma']\nplace = 'At home'\n")
	p.check(os.Rename(p.path("target"), p.path("away")))
	p.wantIncomplete(`! "target" still accepts the sheets`, "heirs", "remove")
}

// The volumes of a Docker project are unknown while Docker does not answer.
func TestAddWithoutDocker(t *testing.T) {
	p, project := newSetUpUser(t), t.TempDir()
	p.env = []string{"DOCKER_HOST=unix://" + p.path("no-docker")}
	p.check(os.WriteFile(filepath.Join(project, "compose.yaml"), nil, 0o600))
	p.wantIncomplete("! This Docker project may store files elsewhere", "add", project)
}
