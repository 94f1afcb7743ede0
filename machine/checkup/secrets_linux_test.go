package checkup

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/internal/problem"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// Each exposed secret is reported, with a command that protects it.
func TestExposedSecrets(t *testing.T) {
	m, dir := machineWithNAS(t)
	testfiles.Must(t, os.Chmod(m.File, 0o666))
	testfiles.Must(t, os.Chmod(m.Settings.StateDir, 0o755))
	testfiles.Must(t, os.Chmod(filepath.Join(m.Settings.StateDir, "backup.key"), 0o644))

	before := findings{Machine: m}
	before.secrets()
	if len(before.List) != 3 {
		t.Fatalf("got %+v", before.List)
	}
	for _, finding := range before.List {
		testuser.Shell(t, dir, finding.Hint.String())
	}

	after := findings{Machine: m}
	after.secrets()
	if len(after.List) != 1 || after.List[0].Text != "Only you can read the secret files." {
		t.Errorf("after the commands: %+v", after.List)
	}
}

func TestUnencryptedSwaps(t *testing.T) {
	const swaps = "Filename\tType\tSize\n" +
		"/dev/sda2    partition\t1024\n" +
		"/dev/dm-1    partition\t1024\n" +
		"/dev/zram0   partition\t1024\n" +
		"/swapfile\tfile\t1024\n"
	if got := unencryptedSwaps([]byte(swaps)); !slices.Equal(got, []string{"/dev/sda2", "/swapfile"}) {
		t.Errorf("got %q", got)
	}
}

// If the list of swap areas is unreadable, the check does not pass.
func TestUnreadableSwaps(t *testing.T) {
	var f findings
	f.swap(t.TempDir())
	if len(f.List) != 1 || f.List[0].Severity != problem.Warning {
		t.Errorf("got %+v", f.List)
	}
}
