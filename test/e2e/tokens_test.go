//go:build linux

package e2e

import (
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testtoken"
	"coffer/test/testuser"
)

// TestThreeTokens recovers a backup from a vault whose servers have a TPM, SoftHSM and NSS. Each two of them are
// enough.
func TestThreeTokens(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	var flags [3][]string
	for i, kind := range []testtoken.Kind{testtoken.TPM, testtoken.SoftHSM, testtoken.NSS} {
		flags[i] = testtoken.New(t, kind).Flags()
	}
	v := startVaultWith(t, flags)
	if group := v.laptops[0].Must("coffer", "friends", "group"); len(strings.Fields(group)) != 1 {
		t.Errorf("the group is not one word: %q", group)
	}

	dora := newMachine(t)
	target := testfiles.OtherDisk(t)
	dora.Write("src/letter", "Dear Anna,")
	dora.Write("invitation", v.invite("Dora"))
	dora.Write("password", "correct-horse-and-a-stapler")
	password := dora.Path("password")
	dora.Must("coffer", "setup", "--yes", "--folder", dora.Path("src"), "--target", target,
		"--paper-key", dora.Path("key"), "--vault", dora.Path("invitation"), "--password-file", password)
	dora.Must("coffer", "backup")

	for _, server := range v.servers {
		server.Kill()
		var laptop *machine
		testuser.Eventually(t, "a recovery", func() bool {
			laptop = newMachine(t)
			return laptop.Succeeds("coffer", "recover", "--yes", "--no-files", "--target", target, "--password-file", password)
		})
		laptop.WaitForOutput(0, "letter", "coffer", "find", "letter")
		v.m.Start("coffer-vault", server.Cmd.Args[1:]...)
	}
}
