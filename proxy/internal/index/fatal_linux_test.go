package index

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"coffer/seal"
	"coffer/test/testfiles"
)

// A disk that refuses writes ends the process with one line that names it. An unsynced write fails only later,
// in the background.
func TestFailedWriteExits(t *testing.T) {
	const dirVariable = "INDEX_TEST_DIR"
	for name, commit := range map[string]func(*Batch) error{"synced": (*Batch).Commit, "unsynced": (*Batch).CommitNoSync} {
		t.Run(name, func(t *testing.T) {
			if dir := os.Getenv(dirVariable); dir != "" {
				writeUntilRefused(t, dir, commit)
			}

			dir := t.TempDir()
			child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
			child.Env = append(os.Environ(), dirVariable+"="+dir)
			out, err := child.CombinedOutput()
			text := string(out)
			namesCause := strings.Contains(text, "the disk with "+dir) && strings.Contains(text, syscall.EFBIG.Error())
			if child.ProcessState.ExitCode() != 1 || strings.Count(text, "\n") != 1 || !namesCause {
				t.Errorf("the process ends with %v, and prints\n%s", err, text)
			}
		})
	}
}

// writeUntilRefused opens an index, makes the kernel refuse all writes to files, and commits until the process ends.
func writeUntilRefused(t *testing.T, dir string, commit func(*Batch) error) {
	ix, _, err := Open(dir, seal.NewKey().Keys(seal.NewID()), 0)
	testfiles.Must(t, err)
	testfiles.Must(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, new(syscall.Rlimit)))

	for range 100_000 {
		b := ix.NewBatch()
		b.PutBucket("bucket", &Bucket{Tags: strings.Repeat("x", 1000)})
		testfiles.Must(t, commit(b))
	}
	t.Fatal("all writes have succeeded")
}
