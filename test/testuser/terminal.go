package testuser

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/creack/pty"
)

// Transcript returns a pattern that matches text. In text, "…" matches the rest of a line, and a space matches one or
// more spaces.
func Transcript(text string) *regexp.Regexp {
	return regexp.MustCompile(`^\s*` + pattern(text) + `\s*$`)
}

// Contains reports whether a part of output matches text, which is written as for [Transcript].
func Contains(output, text string) bool { return regexp.MustCompile(pattern(text)).MatchString(output) }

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
	t       testing.TB
	cmd     *exec.Cmd
	tty     *os.File
	mu      sync.Mutex
	out     bytes.Buffer
	matched int
	done    chan struct{}
}

// StartTerminal runs a program on a terminal with long lines.
func StartTerminal(t testing.TB, cmd *exec.Cmd) *Terminal {
	t.Helper()
	s := &Terminal{t: t, cmd: cmd, done: make(chan struct{})}
	var err error
	s.tty, err = pty.StartWithSize(cmd, &pty.Winsize{Rows: 50, Cols: 200})
	must(t, err)
	t.Cleanup(func() {
		// Closing the terminal does not hang up while a read is pending, so a program at a prompt would stay.
		_ = cmd.Process.Kill() // it has usually exited
		s.tty.Close()
	})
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

// Expect waits until the program prints text. text may contain "…" as in [Transcript]. The search starts after the last
// text that Expect or ExpectMatch has found.
func (t *Terminal) Expect(text string) {
	t.t.Helper()
	t.ExpectMatch(pattern(text))
}

// ExpectMatch is like Expect for a regular expression. It returns the groups.
func (t *Terminal) ExpectMatch(pattern string) (groups []string) {
	t.t.Helper()
	re := regexp.MustCompile(pattern)
	Retry(t.t, pattern, func() error {
		t.t.Helper()
		t.mu.Lock()
		defer t.mu.Unlock()
		rest := t.out.String()[t.matched:]
		if groups = re.FindStringSubmatch(rest); groups != nil {
			t.matched += re.FindStringIndex(rest)[1]
			return nil
		}
		select {
		case <-t.done:
			t.t.Fatalf("the program has ended without %q:\n%s", pattern, &t.out)
		default:
		}
		return errors.New(t.out.String())
	})
	return groups
}

// Converse plays a dialogue that alternates between text to wait for, as in Expect, and a line to type. The final text
// needs no answer.
func (t *Terminal) Converse(dialogue ...string) *Terminal {
	t.t.Helper()
	for i, text := range dialogue {
		if i%2 == 0 {
			t.Expect(text)
		} else {
			t.SendLine(text)
		}
	}
	return t
}

// secretLine matches a line of the key, or the code of a card, on the screen for handwriting.
var secretLine = regexp.MustCompile(`(Line \d|Code) +([0-9A-Z-]{19})`)

// WriteSheet chooses to copy a page of the recovery sheet by hand and types it back in. It returns the key's four
// lines or the card's code.
func (t *Terminal) WriteSheet() (lines []string) {
	t.t.Helper()
	t.SendLine(t.ExpectMatch(`(\d)  Write it by hand(?s:.*?)> `)[1])
	screen := t.ExpectMatch(`(?s)on paper(.*?)I have written them \(Enter\): `)[1]
	t.SendLine("")

	for _, line := range secretLine.FindAllStringSubmatch(screen, -1) {
		t.Converse(line[1]+": ", line[2])
		lines = append(lines, line[2])
	}
	return lines
}

var notNow = regexp.MustCompile(`(\d)  Not now(?s:.*?)> `)

// PostponeSheets answers "Not now" to each offer of a new recovery sheet, until the program ends.
func (t *Terminal) PostponeSheets() {
	t.t.Helper()
	Eventually(t.t, "the end of the program", func() bool {
		t.mu.Lock()
		offered := notNow.MatchString(t.out.String()[t.matched:])
		t.mu.Unlock()
		if offered {
			t.SendLine(t.ExpectMatch(notNow.String())[1])
		}

		select {
		case <-t.done:
			return true
		default:
			return false
		}
	})
}

// erased matches a line of a progress bar that the program erased.
var erased = regexp.MustCompile(`[^\n]*\n\x1b\[1A\x1b\[J`)

// Text returns what is on the screen after the program has ended.
func (t *Terminal) Text() string {
	return erased.ReplaceAllString(strings.ReplaceAll(t.out.String(), "\r\n", "\n"), "")
}

// SendLine types a line, and presses Enter.
func (t *Terminal) SendLine(line string) {
	t.t.Helper()
	t.press(line + "\r")
}

// Interrupt presses Ctrl-C.
func (t *Terminal) Interrupt() {
	t.t.Helper()
	t.press("\x03")
}

func (t *Terminal) press(keys string) {
	t.t.Helper()
	_, err := t.tty.WriteString(keys)
	must(t.t, err)
}

// ExpectExit waits for the end of the program. The test fails if the exit status is not status.
func (t *Terminal) ExpectExit(status int) {
	t.t.Helper()
	_ = t.cmd.Wait()
	<-t.done
	if got := t.cmd.ProcessState.ExitCode(); got != status {
		t.t.Fatalf("exit status %d, want %d:\n%s", got, status, t.out.String())
	}
}
