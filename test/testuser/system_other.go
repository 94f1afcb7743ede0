//go:build !linux

package testuser

import (
	"net/http"
	"syscall"
	"testing"

	"coffer/test/need"
)

// DiesWithTest returns no attributes, because only Linux signals the death of a parent.
func DiesWithTest(syscall.Signal) *syscall.SysProcAttr { return nil }

// TransportOf panics. A test must first call [need.Root], which skips it on this system.
func TransportOf(int) *http.Transport { panic("TransportOf needs Linux") }

// HungShare skips the test.
func HungShare(t testing.TB, _ string) { need.Linux(t) }
