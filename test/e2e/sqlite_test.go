package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testsqlite"
	"coffer/test/testuser"
)

// TestSQLite backs up databases while an app writes, and is sometimes killed. Each backup must be consistent. Unless coffer
// says otherwise, it must contain all transactions from before it started. The app must notice nothing.
func TestSQLite(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "/usr/bin/python3")
	t.Parallel()
	kinds := []string{
		"0 journal_mode=wal wal_autocheckpoint=50", "0.05 locking_mode=exclusive journal_mode=wal wal_autocheckpoint=200", "0.3 journal_mode=delete cache_size=20",
		"0 journal_mode=wal", "0.01 journal_mode=wal wal_autocheckpoint=200", "0.3 journal_mode=persist", "0.3 locking_mode=exclusive journal_mode=truncate", "0 journal_mode=delete",
	}
	if need.InCI() {
		kinds = kinds[:3]
	}
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			m.SetUp(m.Path("target"))
			kill := m.startWriter(kind)
			kill()
			m.Must("coffer", "backup") // so that there is a consistent version
			least, kept, rounds := m.committed(), 0, 40
			for i := range rounds {
				kill = m.startWriter(kind)
				crash := time.AfterFunc(time.Duration(rand.IntN(300))*time.Millisecond+time.Duration(i%2)*time.Hour, kill)
				before := m.committed()
				out, notes, code := m.Run("coffer", "backup")
				crash.Stop()
				kill()
				if code != 0 {
					t.Fatal(out, notes)
				}
				if strings.Contains(notes, "app.db is constantly changing. The backup has its version from") {
					kept++
				} else {
					least = before
				}
				to := t.TempDir()
				m.Must("coffer", "restore", m.Path("src"), "--to", to)
				sql := fmt.Sprintf("pragma integrity_check; select sum(money), count(*) from account; select max(n) >= %d, max(n) = count(*) from log;", least)
				if got := testsqlite.Query(t, to+"/src/app.db", sql); got != "ok 2000000|20000 1|1" {
					t.Errorf("backup %d: %.200s", i, got)
				}
				os.RemoveAll(to)
			}
			t.Logf("%d backups; %d kept the last version", rounds, kept)
		})
	}
}

// startWriter starts writer.py, and waits for its first transaction.
func (m *machine) startWriter(kind string) (kill func()) {
	before := m.committed()
	args := append([]string{"testdata/writer.py", m.Path("src", "app.db"), m.Path("committed")}, strings.Fields(kind)...)
	writer := testuser.StartProcess(m.T, exec.Command("/usr/bin/python3", args...))
	writer.WaitUntil("the first transaction", func() bool { return m.committed() > before })
	return func() {
		writer.Kill()
		if noticed := writer.Log(); noticed != "" {
			m.T.Errorf("the app noticed something: %s", noticed)
		}
	}
}

// committed returns the number of the last transaction that writer.py has reported.
func (m *machine) committed() int {
	b, _ := os.ReadFile(m.Path("committed"))
	n, _ := strconv.Atoi(strings.TrimSpace(string(b)))
	return n
}
