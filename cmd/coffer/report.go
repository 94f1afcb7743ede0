package main

import (
	"fmt"
	"runtime"
	"strings"
	"time"

	"coffer"
	"coffer/internal/human"
	"coffer/machine"
)

// report describes this machine for a bug report. It contains no secrets, names and paths, only numbers and fixed
// words.
func report(m *machine.Machine, s *status, now time.Time) string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("coffer %s, %s/%s", coffer.Version(), runtime.GOOS, runtime.GOARCH)
	for _, way := range m.Ring.Profile().Ways() {
		line("key: %s", way.Kind)
	}
	for _, f := range m.Settings.Folders {
		kind := "folder"
		switch {
		case len(f.Command) > 0:
			kind = "command"
		case f.Bucket != "":
			kind = "bucket"
		}
		line("%s: %s, %s", kind, human.Count(len(f.Exclude), "pattern"), human.Count(len(f.Schedule), "schedule"))
	}
	for _, f := range s.Findings {
		line("%s: %s", f.Check, f.State)
	}
	st := s.Service
	if st == nil {
		line("service: not running")
		return b.String()
	}
	line("service: %s, started %s, %s", st.Version, human.Ago(st.Started, now), st.Headline.State)
	for i, t := range st.Targets {
		line("target %d: %s, here %t, last backup %s", i+1, t.Kind, t.Here, t.Last(now))
		for _, x := range t.Backups {
			line("  backup: %s, %s waiting, %s", x.State, human.Count(x.Waiting, "file"), human.Count(x.Failures, "failure"))
		}
		for _, x := range t.Tasks {
			line("  %s: failed %t", x.Name, x.Error != "")
		}
	}
	for _, p := range st.Problems {
		line("problem: %s", p.General)
	}
	return b.String()
}
