package e2e

import (
	"strings"
	"testing"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testuser"
)

// Two machines with S3 gateways have the same target. Only one of the gateways stores objects there, until the user
// moves the objects to the other gateway. Then the other gateway has all of them.
func TestTwoEndpoints(t *testing.T) {
	need.Slow(t)
	forEachBackend(t, func(t *testing.T, up testBackend) {
		anna, ben := newMachine(t, up.env...), newMachine(t, up.env...)
		anna.setUpS3(up.target)
		anna.Must("coffer", "backup")
		ben.Must("coffer", "recover", "--yes", "--no-files", "--target", up.target, "--paper-key", anna.Path("key"))
		must(t, config.SetS3Listen(ben.Path("coffer.toml"), testuser.FreeAddress(t)))
		anna.serveS3("photos")
		ben.Start("cofferd")
		store := func(m *machine, key string) error { return putObject(t, m.s3Client(), "photos", key, m.Home) }
		check := func(m, other *machine) {
			t.Helper()
			testuser.Eventually(t, "the gateway stores objects", func() bool { return store(m, "same") == nil })
			testuser.Eventually(t, "the other machine says why its gateway does not", func() bool {
				if store(other, "same") == nil {
					t.Fatal("both gateways store objects")
				}
				out, _, _ := other.Run("coffer", "status")
				return strings.Contains(out, "another computer's S3 gateway uses this target")
			})
			if err := store(other, "same"); err == nil || !strings.Contains(err.Error(), `uses this target. Run "coffer status"`) {
				t.Errorf("a client of the other gateway gets %v", err)
			}
			for key, want := range map[string]string{"same": m.Home, "first": anna.Home} {
				if got, err := getObject(t, m.s3Client(), "photos", key); got != want {
					t.Errorf("%s: %q, %v, want %q", key, got, err, want)
				}
			}
		}
		must(t, store(anna, "first"))
		check(anna, ben)
		if _, said, code := ben.Run("coffer", "s3", "on"); code == 0 || !strings.Contains(said, "answer with --yes") {
			t.Errorf("a second gateway: exit status %d, %s", code, said)
		}
		ben.Must("coffer", "s3", "on", "--yes")
		if out, _, _ := ben.Run("coffer", "status"); strings.Contains(out, "is not working") {
			t.Errorf("after s3 on succeeded, the status is\n%s", out)
		}
		check(ben, anna)
		anna.Must("coffer", "s3", "on", "--yes")
		check(anna, ben)
	})
}
