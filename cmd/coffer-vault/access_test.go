//go:build linux

package main

import (
	"strings"
	"testing"

	"coffer/hsm"
)

// A module that talks to a daemon gains nothing from access to a device.
func TestSandboxHintFitsModule(t *testing.T) {
	for module, want := range map[string]string{
		"/usr/lib/x86_64-linux-gnu/pkcs11/yubihsm_pkcs11.so": "YUBIHSM_PKCS11_CONF",
		"/usr/lib/x86_64-linux-gnu/opensc-pkcs11.so":         "polkit",
		"/usr/local/lib/libsc-hsm-pkcs11.so":                 "polkit",
		"/usr/lib/libother.so":                               "DeviceAllow=",
	} {
		for _, err := range []error{hsm.ErrStart, hsm.ErrNoToken} {
			hint := sandboxHint(err, module)
			if !strings.Contains(hint, want) || strings.Contains(hint, "DeviceAllow=") != (want == "DeviceAllow=") {
				t.Errorf("%s, %v: %s", module, err, hint)
			}
		}
	}
}
