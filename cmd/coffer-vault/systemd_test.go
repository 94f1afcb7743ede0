//go:build linux

package main

import (
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/vault/node"
)

// newFailingSystemd returns a machine with a TPM, whose systemd cannot start the service. Its /dev, /var/lib and
// /etc/systemd/system are folders in its home. TestSystemdVault and TestSystemdTPM in test/e2e use a real systemd.
func newFailingSystemd(t *testing.T) *testuser.Machine {
	need.Mounts(t)
	m := testuser.New(t)
	m.Write("bin/systemctl", "#!/bin/sh\necho $1 >>~/calls; test $1 != enable\n")
	m.Write("bin/journalctl", "#!/bin/sh\ncat ~/journal\n")
	m.Sh("chmod +x bin/*; mkdir dev lib units; touch dev/null dev/tpmrm0 journal")

	const mount = `mount --bind ~/lib /var/lib && mount --bind ~/units /etc/systemd/system && mount --bind ~/dev /dev &&
		PATH=~/bin:$PATH exec "$@"`
	m.Wrapper = []string{"unshare", "--mount", "sh", "-c", mount, "sh"}
	return m
}

func TestServiceDoesNotStart(t *testing.T) {
	t.Parallel()
	m := newFailingSystemd(t)
	program := testuser.Program(t, "coffer-vault")
	fails := func(want string) {
		t.Helper()
		out, errOut, status := m.Run(program, "up", "--tpm", "/dev/tpmrm0")
		if status == 0 || !testuser.Transcript(want).MatchString(errOut+out) {
			t.Fatalf("status %d:\n%s%s\nwant\n%s", status, errOut, out, want)
		}
	}

	fails("! systemctl enable …\n…journalctl -u coffer-vault…")
	m.Write("journal", "! An earlier error.\nStarted.\n! The TPM does not answer.\n  Turn it on.\nFailed.\n")
	fails("! The TPM does not answer.\nTurn it on.")

	const dropIn = "units/" + unitName + ".d/tpm.conf"
	if text := m.Read(dropIn); !strings.Contains(text, "DeviceAllow=/dev/tpmrm0 rw\n") {
		t.Errorf("the service gets these rights:\n%s", text)
	}

	// The service loses its access to the TPM, even though it has never run.
	m.Must(program, "down", "--now", "--yes")
	m.Sh("test ! -e " + dropIn)
	if calls := m.Read("calls"); !strings.HasSuffix(calls, "disable\ndaemon-reload\n") {
		t.Errorf("systemctl was called with\n%s", calls)
	}
}

// Each later problem may be a result of an earlier one, so only the first is shown.
func TestFirstProblemIsShown(t *testing.T) {
	var s node.Status
	s.Full, s.LogError, s.NoInbound = true, "no log", true
	for _, step := range []struct {
		want string
		mend func()
	}{
		{"has no owner", func() { s.Friends = []string{"Anna", "Ben"} }},
		{"(Anna, Ben) do not use", func() { s.Owner = "Anna" }},
		{"disk is full", func() { s.Full = false }},
		{"seconds longer: no log", func() { s.LogError = "" }},
		{"cannot reach", func() { s.NoInbound = false }},
		{"not connected", func() { s.HasLeader = true }},
	} {
		if got := describeProblem(&s); !strings.Contains(got, step.want) {
			t.Errorf("got %q, want %q", got, step.want)
		}
		step.mend()
	}

	if got := describeProblem(&s); got != "" {
		t.Errorf("a healthy server has the problem %q", got)
	}
}
