// Package testuser lets tests act like a user, with a terminal and a USB disk.
package testuser

import (
	"bytes"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/creack/pty"
)

// Transcript returns a pattern that matches text. In text, "…" matches the rest of a line, and a space matches one or
// more spaces.
func Transcript(text string) *regexp.Regexp {
	return regexp.MustCompile(`^\s*` + pattern(text) + `\s*$`)
}

func pattern(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 {
			line = strings.ReplaceAll(regexp.QuoteMeta(strings.Join(words, " ")), " ", " +")
			lines = append(lines, strings.ReplaceAll(line, "…", `[^\n]*`))
		}
	}
	return strings.Join(lines, `\s*\n\s*`)
}

// Terminal is a program that runs on a terminal.
type Terminal struct {
	t    testing.TB
	cmd  *exec.Cmd
	tty  *os.File
	mu   sync.Mutex
	out  bytes.Buffer
	seen int
	done chan struct{}
}

// Start runs a program on a terminal with long lines.
func Start(t testing.TB, cmd *exec.Cmd) *Terminal {
	t.Helper()
	s := &Terminal{t: t, cmd: cmd, done: make(chan struct{})}
	var err error
	if s.tty, err = pty.StartWithSize(cmd, &pty.Winsize{Rows: 50, Cols: 200}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.tty.Close() })
	go func() {
		defer close(s.done)
		b := make([]byte, 4096)
		for {
			n, err := s.tty.Read(b)
			s.mu.Lock()
			s.out.Write(b[:n])
			s.mu.Unlock()
			if err != nil {
				return
			}
		}
	}()
	return s
}

// Sees waits until the program prints text. text may contain "…" as in [Transcript]. The search begins after the last
// text that Sees or Reads has found.
func (s *Terminal) Sees(text string) {
	s.t.Helper()
	s.Reads(pattern(text))
}

// Reads is like Sees for a regular expression. It returns the groups.
func (s *Terminal) Reads(pattern string) []string {
	s.t.Helper()
	re := regexp.MustCompile(pattern)
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		s.mu.Lock()
		rest := s.out.String()[s.seen:]
		at := re.FindStringIndex(rest)
		if at != nil {
			s.seen += at[1]
		}
		s.mu.Unlock()
		if at != nil {
			return re.FindStringSubmatch(rest)
		}
	}
	s.t.Fatalf("no %q in:\n%s", pattern, s.out.String())
	return nil
}

// erased matches a line of a progress bar that the program erased.
var erased = regexp.MustCompile(`[^\n]*\n\x1b\[1A\x1b\[J`)

// Text returns what is on the screen after the program has ended.
func (s *Terminal) Text() string {
	return erased.ReplaceAllString(strings.ReplaceAll(s.out.String(), "\r\n", "\n"), "")
}

func (s *Terminal) Types(line string) {
	s.t.Helper()
	s.press(line + "\r")
}

// Interrupts presses Ctrl-C.
func (s *Terminal) Interrupts() {
	s.t.Helper()
	s.press("\x03")
}

func (s *Terminal) press(keys string) {
	s.t.Helper()
	if _, err := s.tty.WriteString(keys); err != nil {
		s.t.Fatal(err)
	}
}

// Ends waits for the end of the program. The test fails if the exit status is not status.
func (s *Terminal) Ends(status int) {
	s.t.Helper()
	_ = s.cmd.Wait()
	<-s.done
	if got := s.cmd.ProcessState.ExitCode(); got != status {
		s.t.Fatalf("exit status %d, want %d:\n%s", got, status, s.out.String())
	}
}
