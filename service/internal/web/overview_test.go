package web

import (
	"errors"
	"net/url"
	"strings"
	"testing"

	"coffer/internal/udisks"
)

func TestEjectNamesCause(t *testing.T) {
	s := emptySite(t)
	c := s.client(t)
	for want, err := range map[string]error{
		"The disk is still in use.":                 udisks.ErrBusy,
		"The disk was not ejected: not authorized.": errors.New("not authorized"),
	} {
		s.service.mu.Lock()
		s.ejectErr = err
		s.service.mu.Unlock()

		if _, body := s.post(t, c, "/eject", url.Values{"target": {"Backup"}}); !strings.Contains(body, want) {
			t.Errorf("want %q in:\n%s", want, body)
		}
	}
}
