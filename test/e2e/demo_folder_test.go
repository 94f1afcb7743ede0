package e2e

import (
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// TestDemoWithFolder checks "make demo FOLDER=…". The folder must stay unchanged, even after "Put back" in the web UI.
func TestDemoWithFolder(t *testing.T) {
	need.Slow(t)
	need.Linux(t)
	t.Parallel()
	script, err := filepath.Abs("../../tools/demo/folder.sh")
	must(t, err)

	for _, way := range []string{"mount", "copy"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			temporary := t.TempDir()
			m := newMachine(t, "TMPDIR="+temporary)
			m.Write("My letters/to Anna", "Dear Anna,")
			m.Write("My letters/to Ben", "Dear Ben,")
			if way == "mount" {
				need.Namespaces(t)
			} else {
				m.Write("bin/unshare", "#!/bin/sh\nexit 1\n")
				m.Sh("chmod +x bin/unshare")
				m.Env = append(m.Env, "PATH="+m.Path("bin")+":"+strings.TrimSpace(m.Sh("echo $PATH")))
			}

			demo := m.StartTerminal(script, "My letters")
			demo.Expect(map[string]string{"mount": "can only read", "copy": "gets a copy"}[way])
			ask, login := webClient(t, demo.ExpectMatch(`(http://\S+)\s`)[1])
			ask("/login", login)
			testuser.Eventually(t, "the first backup", func() bool {
				_, page := ask("/files?find=Ben", nil)
				return strings.Contains(page, "to Ben")
			})

			m.Write("My letters/to Ben", "Dear Ben, this is new.")
			before := describeTree(t, m.Home)
			ask("/files", url.Values{"path": {m.Path("My letters/to Ben")}})
			testuser.Eventually(t, "the end of the restore", func() bool {
				_, page := ask("/files/result", nil)
				return !strings.Contains(page, "data-live")
			})
			demo.Interrupt()
			demo.ExpectExit(0)

			testfiles.WantEqual(t, describeTree(t, m.Home), before)
			wantDemoGone(t, temporary)
		})
	}
}
