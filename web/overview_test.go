package web

import (
	"errors"
	"net/url"
	"strings"
	"testing"

	"coffer/internal/udisks"
)

func TestFailedBackupCanBeRetried(t *testing.T) {
	s := emptySite(t)
	c := s.client(t)
	s.standIn.set("waiting")
	for _, connected := range []bool{false, true} {
		s.standIn.mu.Lock()
		s.standIn.status.Targets[0].Here = connected
		s.standIn.status.Targets[0].Backups[0].Failures = 1
		s.standIn.mu.Unlock()

		if _, body := s.get(t, c, "/"); strings.Contains(body, "Back up now") != connected {
			t.Errorf("with connected = %v, the overview is:\n%s", connected, body)
		}
	}
}

func TestEjectNamesCause(t *testing.T) {
	s := emptySite(t)
	c := s.client(t)
	for want, err := range map[string]error{
		"The disk is still in use.":                 udisks.ErrBusy,
		"The disk was not ejected: not authorized.": errors.New("not authorized"),
	} {
		s.standIn.mu.Lock()
		s.ejectErr = err
		s.standIn.mu.Unlock()

		if _, body := s.post(t, c, "/eject", url.Values{"target": {"Backup"}}); !strings.Contains(body, want) {
			t.Errorf("want %q in:\n%s", want, body)
		}
	}
}
