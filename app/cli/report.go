package cli

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"coffer"
	"coffer/app"
	"coffer/internal/human"
	"coffer/machine"
)

// reportHeader returns the first line of each bug report.
func reportHeader() string {
	return fmt.Sprintf("coffer %s, %s/%s", coffer.Build(), runtime.GOOS, runtime.GOARCH)
}

// minimalReport returns the bug report to print when loading the settings or the key failed with err. It includes
// the exit status for err but not the message, which may contain private paths.
func minimalReport(err error) string {
	code, _ := Explain(err)
	return fmt.Sprintf("%s\nsettings and key: cannot be read, exit status %d\n", reportHeader(), code)
}

// bugReport returns diagnostics that are safe to share. They consist of numbers and predefined phrases, and contain
// no secrets, names, paths or error messages. serviceErr is the error of [app.ReadStatus].
func bugReport(m *machine.Machine, st app.Status, serviceErr error) string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }

	line("%s", reportHeader())
	for _, method := range m.Ring.Profile().UnlockMethods() {
		line("key: %s", method.Kind)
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
	for i, t := range m.Targets() {
		line("target %d: %s", i+1, t.Kind())
	}
	for _, p := range slices.Concat(st.Problems, st.Passed) {
		line("check of %s: %s", p.Kind, p.Severity)
	}

	if serviceErr != nil {
		line("service: not responding")
		return b.String()
	}
	if !st.Running {
		line("service: not running")
		return b.String()
	}
	line("service: %s, started %s, %s", st.Version, human.Ago(st.Started, time.Now()), st.Headline.State)
	for i, t := range st.Targets {
		line("target %d: here %t, last backup %s", i+1, t.Online, t.LastBackupText())
		for _, x := range t.Backups {
			line("  backup: %s, waiting files %d, failures %d", x.State, x.Waiting, x.Failures)
		}
		for _, x := range t.Tasks {
			line("  %s: failed %t", x.Name, x.Error != "")
		}
	}
	for _, p := range st.Problems {
		if p.Anonymized != "" {
			line("problem: %s", p.Anonymized)
		}
	}
	return b.String()
}
