package e2e

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"html"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

var picture = flag.String("picture", "", "file for the picture of TestRecording; \"make recording\" sets it")

// TestRecording runs what docs/images/recovery.svg shows: a setup with a vault, a restored file, and a new laptop.
func TestRecording(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	v := startVault(t)
	laptop, fresh, disk := newMachine(t), newMachine(t), filepath.Join(testfiles.OtherDisk(t), "usb-disk")
	must(t, errors.Join(os.Mkdir(disk, 0o700), os.CopyFS(laptop.Path("Documents"), os.DirFS("../../docs"))))
	laptop.Write("Documents/letter.txt", "Dear Anna,\n")
	var screen strings.Builder
	// The dialogue consists of the end of each question, and the answer to it.
	run := func(m *machine, prompt, command string, dialogue ...string) {
		t.Helper()
		fmt.Fprintf(&screen, "%s$ %s\n", prompt, command)
		args := strings.Fields(strings.ReplaceAll(command, "/media/usb-disk", disk))[1:]
		s := m.StartTerminal("env", append([]string{"TERM=dumb", "coffer"}, args...)...)
		for len(dialogue) > 0 {
			s.Expect(dialogue[0])
			time.Sleep(200 * time.Millisecond) // the program turns the echo off after it asks for a password
			s.SendLine(dialogue[1])
			dialogue = dialogue[2:]
		}
		if args[0] == "setup" {
			s.WriteSheet()
		}
		s.ExpectExit(0)
		screen.WriteString(strings.ReplaceAll(testuser.WithoutTestArtifacts(s.Text()), disk, "/media/usb-disk"))
	}
	run(laptop, "laptop", "coffer setup --target /media/usb-disk", "of your own.)\n>", "3",
		"Invitation or code:", v.invite("dora"),
		"New password:", "correct-horse-and-a-stapler", "Again:", "correct-horse-and-a-stapler")
	_, card, _ := strings.Cut(laptop.Must("coffer", "password", "--card"), "Your card:")
	card, _, _ = strings.Cut(card, "\n")
	screen.WriteString("\n")
	run(laptop, "laptop", "coffer backup")
	must(t, os.Remove(laptop.Path("Documents/letter.txt")))
	screen.WriteString("\nlaptop$ rm Documents/letter.txt\n")
	run(laptop, "laptop", "coffer restore Documents/letter.txt")
	screen.WriteString("\n# The laptop is lost. This is a new one. Dora had written down her card (coffer password --card).\n")
	testuser.LockDisks(t)
	run(fresh, "new", "coffer recover", "somewhere else\n>", strings.TrimSpace(card),
		"tries left):", "wrong horse", "tries left):", "correct-horse-and-a-stapler", "of its own.)\n>", "n", "2  No\n>", "y")
	for _, m := range []*machine{laptop, fresh} {
		if text, err := os.ReadFile(m.Path("Documents/letter.txt")); err != nil || string(text) != "Dear Anna,\n" {
			t.Errorf("the letter is not back: %q, %v", text, err)
		}
	}
	if *picture != "" {
		address := regexp.MustCompile(`127\.0\.0\.1:\d+(,127\.0\.0\.1:\d+)*`) // also in the invitation
		must(t, os.WriteFile(*picture, draw(address.ReplaceAllString(screen.String(), "anna.example.org")), 0o644))
	}
}

// draw returns an SVG picture of a terminal. It has its own background, so it is readable on light and dark pages.
func draw(screen string) []byte {
	const columns, width, lineHeight, margin = 110, 900, 19, 18 // longer lines are cut
	var text bytes.Buffer
	y := margin + 12
	for line := range strings.Lines(strings.TrimSpace(screen)) {
		runes := []rune(strings.TrimRight(line, " \n"))
		if len(runes) > columns {
			runes = append(runes[:columns-1], '…')
		}
		class := "output"
		switch {
		case strings.Contains(line, "$ "):
			class = "command"
		case strings.HasPrefix(line, "✓"):
			class = "done"
		case strings.HasPrefix(line, "✗"):
			class = "wrong"
		case strings.HasPrefix(line, "#"):
			class = "comment"
		}
		if len(runes) > 0 {
			fmt.Fprintf(&text, `<text x="%d" y="%d" class="%s">%s</text>`+"\n", margin, y, class, html.EscapeString(string(runes)))
		}
		y += lineHeight
	}
	return fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" role="img">
<title>coffer in a terminal: setup, a restored file, and a new laptop</title>
<style>
text { font: 13px ui-monospace, "DejaVu Sans Mono", Menlo, Consolas, monospace; white-space: pre }
.output { fill: #d7dae0 } .command { fill: #fff; font-weight: bold } .done { fill: #7fd88f } .wrong { fill: #ff8f88 } .comment { fill: #9aa4b2 }
</style>
<rect width="100%%" height="100%%" rx="8" fill="#1b1f27"/>
%s</svg>
`, width, y-lineHeight+margin, text.Bytes())
}
