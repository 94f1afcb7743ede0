//go:build unix

package service

import (
	"os"
	"testing"

	"coffer/test/need"
)

// TestLaunchAgent reads the file for macOS with another parser. Linux has no launchctl, so a script replaces it.
func TestLaunchAgent(t *testing.T) {
	need.Programs(t, "python3")
	m := newTestMachine(t)
	must(t, os.WriteFile(m.Path("launchctl"), []byte(`#!/bin/sh
[ $1 = bootstrap ] && python3 -c 'import plistlib, sys
p = plistlib.load(sys.stdin.buffer); print(p["Label"], p["RunAtLoad"], *p["ProgramArguments"][1:])' <$3 >~/loaded`), 0o700))
	t.Setenv("PATH", m.Home+":"+os.Getenv("PATH"))
	must(t, enableAutostart(t.Context(), []string{"service", `<Ann & "Ben">`}))
	if got, _ := os.ReadFile(m.Path("loaded")); string(got) != `coffer True service <Ann & "Ben">`+"\n" {
		t.Errorf("launchd would read %q", got)
	}
	must(t, disableAutostart())
	if _, err := os.Stat(agentFile()); err == nil {
		t.Error("the agent still exists")
	}
}
