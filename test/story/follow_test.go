//go:build linux

package story

// The user of the stories about advice knows nothing about coffer. They read its text from the top, and do the first thing
// that they can: a chore, such as plugging in a disk, or a command. They answer every question with its first choice or
// with yes.

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/html"

	"coffer/app/cli"
	"coffer/internal/ask"
	"coffer/internal/problem"
	"coffer/machine/checkup"
	"coffer/test/clitest"
)

const (
	maxStatusChecks = 16 // looks at the status before the user gives up
	maxTries        = 3  // of one restore that leaves files damaged
	maxActions      = 12 // commands that follow from one look at the status
)

// followStatus follows the advice of the status until it is good or has none. It returns the last status, and whether the
// advice has never ended.
func (w *world) followStatus() (text string, endless bool) {
	tries := make(map[string]int)
	for range maxStatusChecks {
		w.save()
		var st clitest.Status
		w.decode(w.coffer("status", "--json"), &st)
		w.recordWarnings(st.Problems)

		text = st.Text
		var commands []string // that answer the notes and reminders
		open := 0
		for _, p := range st.Problems {
			isNote := p.Kind == problem.MassDeletion || p.Kind == problem.Ransomware && p.Severity == problem.Warning
			switch {
			case p.Severity > problem.Warning || p.Kind == checkup.KindDisk: // all the simulated disks are really one
			case isNote:
				commands = append(commands, w.answerToNote(p, tries)...)
			default:
				text += fmt.Sprintf("\n%s\n%s", p.Text, p.Hint)
				open++
			}
		}

		good := strings.HasPrefix(text, "✓")
		var acted bool
		if w.advice.usesWebUI {
			acted = !good && w.followPages(nil)
		} else if !good || open > 0 {
			acted = w.followText(text, nil, new(maxActions))
		}
		if !acted && len(commands) > 0 {
			tries[commands[0]]++
			acted = w.followCommand(commands[0])
		}
		if !acted {
			return text, false
		}
	}
	return text, true
}

// answerToNote returns the command, if any, with which the user answers a mass deletion or the reminder after a rewind.
// Neither ends by itself, so the user looks at their files. They restore while some are damaged, and put off a new key.
func (w *world) answerToNote(p problem.Problem, tries map[string]int) []string {
	restore := restoreCommand.FindStringSubmatch(p.Hint.String())[1]
	lacksFiles := slices.ContainsFunc(w.advice.damaged, func(d *damagedFile) bool {
		return d.noticed && isIn("~/"+d.path, splitCommand(restore)[1]) && !w.isRecovered(d)
	})
	switch {
	case lacksFiles && tries[restore] < maxTries:
		return []string{restore}
	case p.Kind == problem.Ransomware:
		return []string{"dismiss " + p.Folder}
	}
	return nil
}

// followCommand types a command of the status, or clicks its counterpart on the overview, and follows further advice.
func (w *world) followCommand(command string) bool {
	args := splitCommand(command)
	if !w.advice.usesWebUI {
		return w.followText("coffer "+command, nil, new(maxActions))
	}

	return w.followPages(func(n *html.Node) bool {
		if args[0] == "dismiss" {
			return strings.HasSuffix(attribute(n, "formaction"), "/dismiss/rewind") && attribute(n, "value") == args[1]
		}
		link, err := url.Parse(attribute(n, "href"))
		return err == nil && link.Query().Get("path") == args[1] && strings.HasPrefix(link.Query().Get("backup"), args[3])
	})
}

// recordWarnings records the harm of which the user sees a warning.
func (w *world) recordWarnings(problems problem.List) {
	for _, event := range w.open(w.pc).Deletions() {
		w.advice.markNoticed(event.Path, event.Before.Time, event.Time, false)
	}
	isMissingDisk := func(p problem.Problem) bool { return p.Kind == problem.MissingDisk }
	if w.sim.sdCardGone.Load() && slices.ContainsFunc(problems, isMissingDisk) {
		w.advice.markNoticed("~/"+sdCard, w.advice.sdCardLostAt.Add(-1), w.advice.sdCardLostAt, false)
	}
}

var (
	suggestedCommand = regexp.MustCompile(`(?:^\s*|[:?] )coffer (.*[^.])$`)
	optionalAdvice   = regexp.MustCompile(`If you (need more|no longer need)|If that backup is lost|: coffer (find|history|key replace|status)`)
	repeatRequest    = regexp.MustCompile(`repeat|try again`)
	suggestedFlag    = regexp.MustCompile(`\b[Aa]dd (--[a-z-]+)`)
)

// followText takes the first suggestion in the output of a command, which is nil for the status, and then those of
// further commands while any are left. It reports whether there was one. The count is shared, so that a user who stops in
// the middle of one step never goes on to the next.
func (w *world) followText(text string, command []string, left *int) bool {
	if *left == 0 {
		return false
	}

	// The user knows which target they have just named.
	read := strings.Join(command, " ") + "\n"
	lines := strings.Split(text+"\n", "\n")
	for i, line := range lines {
		read += line + "\n"
		didChore := w.doManualStep(line, read)

		var next []string
		switch found, flag := suggestedCommand.FindStringSubmatch(line), suggestedFlag.FindStringSubmatch(line); {
		case optionalAdvice.MatchString(line), strings.Contains(read, "is on the same disk as"):
			continue
		case strings.Contains(line, "If it is gone") && !w.sim.sdCardGone.Load():
			continue
		case found != nil:
			next = splitCommand(found[1])
		case didChore && repeatRequest.MatchString(line) && command != nil:
			next = command
		case didChore:
			return true
		case flag != nil && command != nil:
			next = append(slices.Clone(command), flag[1])
		default:
			continue
		}

		*left--
		w.followText(w.runSuggested(next), next, left)
		if then := lines[i+1]; strings.HasPrefix(strings.TrimSpace(then), "Then ") {
			w.followText(then, next, left)
		}
		return true
	}
	return false
}

// runSuggested types a command that coffer has suggested, and returns its output.
func (w *world) runSuggested(args []string) string {
	var r commandResult
	w.userAction(func() { r = w.coffer(args...) })
	if r.status == cli.ExitUsage || slices.Contains(args, "--yes") {
		w.failf("coffer suggests an invalid or unconfirmed command", "%q: %s", args, r)
	}
	return w.advice.screen.String()
}

// userAction calls do, which types a command or clicks, and then updates the world.
func (w *world) userAction(do func()) {
	alerts := len(w.open(w.pc).Alerts())
	do()
	m := w.open(w.pc)
	if w.pc.unreadable[sdCard] && !w.sim.sdCardGone.Load() && len(w.readFiles(w.pc.home, sdCard)) > 0 {
		w.failf("advice fills the mount point of an unplugged disk", "%s", sdCard)
	}

	w.touched(docs)
	w.touched(pics)
	w.readTargets()

	// Other restores do not check the space in advance. They would fail, and be repeated once the user has freed some.
	if size := w.sim.homeSize.Load(); size > 0 && w.sim.homeBytes() > size && len(m.Alerts()) < alerts {
		w.failf("a rewind writes more than fits", "%d bytes on a disk of %d", w.sim.homeBytes(), size)
	}
	w.growHomeToFit()

	// The user has given the disk up, or has put its files in its place.
	isKnown := slices.Contains(m.KnownMountPoints(), filepath.Join(w.pc.home, sdCard))
	if w.sim.sdCardGone.Load() && w.pc.unreadable[sdCard] && !isKnown {
		delete(w.pc.unreadable, sdCard)
		w.pc.plain[sdCard] = true
	}
}

var (
	asksForTarget = regexp.MustCompile(`(?i)plug (it|the disk) in|connect (it|the disk|"|“)`)
	asksForMount  = regexp.MustCompile(`(?i)(connect or mount|mount or unlock) (the disk|it)`)
	asksForSpace  = regexp.MustCompile(`(?i)free (some|more) space`)
)

// doManualStep does what a line asks for in words, and reports whether that has changed anything. read is the text up to the end
// of the line.
func (w *world) doManualStep(line, read string) bool {
	switch {
	case asksForMount.MatchString(line) && w.pc.unreadable[sdCard] && !w.sim.sdCardGone.Load():
		fmt.Fprintln(w.transcript, "(mounts the disk)")
		w.swapReadable(sdCard)
		return true

	case asksForTarget.MatchString(line) && !strings.Contains(line, "only when"):
		// The user takes the disk that was named last. Without a name, they need one only if none is connected.
		var chosen *drive
		for _, d := range w.targets() {
			if chosen == nil || lastMention(read, d) > lastMention(read, chosen) {
				chosen = d
			}
		}
		if chosen.plugged || (lastMention(read, chosen) < 0 && w.anyDrive(func(d *drive) bool { return d.plugged })) {
			return false
		}
		fmt.Fprintf(w.transcript, "(plugs in %s)\n", chosen.name)
		w.plug(chosen, true)
		return true

	case asksForSpace.MatchString(line) && w.sim.homeSize.Load() > 0:
		fmt.Fprintln(w.transcript, "(frees space)")
		w.checkSpaceRequest(read)
		w.sim.homeSize.Store(0)
		return true
	}
	return false
}

func lastMention(text string, d *drive) int {
	mentions := regexp.MustCompile(`\b`+d.name+`\b`).FindAllStringIndex(text, -1)
	if mentions == nil {
		return -1
	}
	return mentions[len(mentions)-1][0]
}

// checkSpaceRequest requires that coffer asks the user for space only if it may need more than deleting the saved ciphertext
// would free. As an upper bound, it needs room for every intact version that is not in its place.
func (w *world) checkSpaceRequest(text string) {
	f := w.advice
	w.checkDeletedSnapshots()
	current := make(map[string]versionID)
	for path := range w.observe().files {
		current[path] = w.versionOf(path)
	}

	needed, spare := make(map[versionID]bool), make(map[versionID]bool)
	for _, s := range f.snapshots {
		for path, v := range s.files {
			switch {
			case s.gone || isIn(path, sdCard) && !w.sim.sdCardGone.Load():
			case v != current[path]:
				needed[v] = true
			case f.versions[v].damaged && w.drive(s.disk).plugged && w.hasAlert(s.source):
				spare[v] = true
			}
		}
	}

	// Later work has to leave a safety margin. The ciphertext of one source cannot make room for another, so it counts only
	// with the size of its original.
	room := w.sim.homeSize.Load() - w.sim.homeBytes()
	if strings.Contains(text, "later versions") {
		room -= 512 << 10
	}
	for v := range spare {
		room += min(inBlocks(int64(len(f.versions[v].data))), workSize)
	}
	for v := range needed {
		room -= inBlocks(int64(len(f.versions[v].data)))
	}
	if room > 0 {
		w.failf("coffer asks for space that it could make itself", "%s", text)
	}
}

// terminalUser answers the questions of a command.
type terminalUser struct {
	ask.Frontend
	w       *world
	printer sheetPrinter
	screens int
}

func (u *terminalUser) Ask(_ context.Context, screen ask.Screen) (ask.Answer, error) {
	u.w.plugDiskIfAsked(screen.Title)
	s := clitest.ScreenOf(screen)
	u.screens++
	if s.Mistake != "" || u.screens > clitest.MaxScreens {
		u.w.failf("a suggested command accepts no answer", "%s", s.AllText())
	}

	u.printer.byHand = true
	r := u.printer.respond(s)
	if r.Cancel {
		r.Answer = nil
		var values []string
		for _, c := range s.Choices {
			values = append(values, c.Value)
		}
		if len(values) > 0 {
			r.Answer = ask.Answer{u.w.choose(values)}
		}
	}
	fmt.Fprintf(u.w.transcript, "? %s\n> %q\n", s.AllText(), r.Answer)
	return r.Answer, nil
}

// plugDiskIfAsked connects a new, large disk if the question with this title asks for one, and reports whether it has.
func (w *world) plugDiskIfAsked(title string) bool {
	hasNew := slices.ContainsFunc(w.drives, func(d *drive) bool { return d.plugged && !d.target })
	if !strings.Contains(title, "Where should the backups go") || hasNew {
		return false
	}

	d := &drive{name: fmt.Sprint("d", len(w.drives)), diskContents: newDiskContents()}
	w.drives = append(w.drives, d)
	w.must(os.Mkdir(w.path("drawer", d.name), 0o700))
	w.plug(d, true)
	w.sleep(time.Second)
	return true
}

// choose returns the answer to a question: yes, a new disk, a full target, or else the first one.
func (w *world) choose(values []string) string {
	preferred := []string{"yes"}
	for _, d := range w.drives {
		if d.plugged && !d.target {
			preferred = append(preferred, "disk:"+d.name)
		}
		if d.plugged && d.full {
			preferred = append(preferred, d.name)
		}
	}
	for _, value := range preferred {
		if slices.Contains(values, value) {
			return value
		}
	}
	return values[0]
}
