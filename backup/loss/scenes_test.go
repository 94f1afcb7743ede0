package loss_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"coffer/backup/snapshot"
)

// reaction is what coffer does after a scene.
type reaction string

const (
	nothing    reaction = "nothing"
	pin        reaction = "a pin"
	deletion   reaction = "a loss"
	ransomware reaction = "a loss with garbled files"
)

const (
	many     = 120 // files in each folder of a home
	album    = "files/Photos/2024/%d.jpg"
	letters  = "files/Documents/%d.txt"
	chapters = "files/src/app/%d.md"
)

func furnish(m *machine) {
	for _, pattern := range []string{
		album, "files/Photos/2025/%d.jpg", letters, chapters,
		"files/src/app/build/%d.png", "files/web/node_modules/x/%d.md", "files/.config/app/%d.txt",
	} {
		each(pattern, 0, many, m.create)
	}
	m.create("files/src/app/.git/HEAD")
}

// TestScenes does ordinary and harmful things to a home folder, and backs it up after each step.
func TestScenes(t *testing.T) {
	type step func(m *machine, n int)
	all := func(pattern string, do func(m *machine, name string)) step {
		return func(m *machine, _ int) { each(pattern, 0, many, func(name string) { do(m, name) }) }
	}
	remove := func(name string) step { return func(m *machine, _ int) { m.remove(name) } }
	behindHeader := func(m *machine, name string) { m.write(name, m.read(name)[:256]+m.noise(300)) }

	scenes := []struct {
		name  string
		step  step
		steps int           // 0 means 1
		pause time.Duration // between two steps
		want  reaction
	}{
		{name: "move", want: nothing, step: func(m *machine, _ int) { m.move("files/Photos/2024", "files/Documents/2024") }},
		{name: "move in steps", want: nothing, steps: 6, step: func(m *machine, n int) {
			each(album, 20*n, 20*n+20, func(name string) { m.move(name, strings.Replace(name, "Photos", "Sorted", 1)) })
		}},
		{name: "copy, then delete", want: nothing, steps: 2, pause: day, step: func(m *machine, n int) {
			if n == 0 {
				m.check(os.CopyFS(m.path("files/Music"), os.DirFS(m.path("files/Photos/2024"))))
			} else {
				m.remove("files/Photos/2024")
			}
		}},
		{name: "rename each", want: nothing, step: all(album, func(m *machine, name string) { m.move(name, name+"-italy.jpg") })},
		{name: "git switch", want: nothing, step: all(chapters, (*machine).remove)},
		{name: "make clean", want: nothing, step: remove("files/src/app/build")},
		{name: "npm ci", want: nothing, step: remove("files/web/node_modules")},
		{name: "hidden state", want: nothing, step: remove("files/.config/app")},
		{name: "tag photos", want: pin, step: all(album, func(m *machine, name string) { m.write(name, m.read(name)+"tag") })},
		{name: "compress letters", want: deletion, step: all(letters, func(m *machine, name string) {
			m.write(name+".gz", "\x1f\x8b\x08"+m.noise(300))
			m.remove(name)
		})},

		{name: "delete an album", want: deletion, step: remove("files/Photos/2024")},
		{name: "delete an album in steps", want: deletion, steps: 8, step: func(m *machine, n int) { each(album, 7*n, 7*n+7, m.remove) }},
		{name: "delete 49 photos", want: nothing, step: func(m *machine, _ int) { each(album, 0, 49, m.remove) }},
		{name: "sort photos out slowly", want: nothing, steps: 4, pause: 61 * time.Minute, step: func(m *machine, n int) {
			each(album, 30*n, 30*n+30, m.remove)
		}},
		{name: "delete the same files again", want: nothing, steps: 6, step: func(m *machine, n int) {
			each(album, 0, 30, []func(string){m.remove, m.create}[n%2])
		}},
		{name: "delete a working tree", want: deletion, step: remove("files/src/app")},
		{name: "empty the letters", want: deletion, step: all(letters, func(m *machine, name string) { m.write(name, "") })},
		{name: "delete nearly all", want: deletion, step: func(m *machine, _ int) {
			for _, name := range []string{"Photos", "Documents", "src", "web"} {
				m.remove("files/" + name)
			}
		}},
		{name: "encrypt in place", want: ransomware, step: all(letters, (*machine).encrypt)},
		{name: "encrypt, same size and time", want: ransomware, step: all(album, func(m *machine, name string) {
			before, err := os.Stat(m.path(name))
			m.check(err)
			m.write(name, m.noise(int(before.Size())))
			m.check(os.Chtimes(m.path(name), time.Time{}, before.ModTime()))
		})},

		{name: "encrypt with random names", want: ransomware, step: all(letters, func(m *machine, name string) {
			m.encrypt(fmt.Sprintf("files/Documents/%x", m.random.Uint64()))
			m.remove(name)
		})},
		{name: "encrypt one file a day", want: ransomware, steps: 10, pause: day, step: func(m *machine, n int) { m.encrypt(fmt.Sprintf(letters, n)) }},
		{name: "encrypt one file a week", want: nothing, steps: 10, pause: 7 * day, step: func(m *machine, n int) { m.encrypt(fmt.Sprintf(letters, n)) }},
		{name: "encrypt behind the header", want: pin, step: all(album, behindHeader)},
		{name: "encrypt one file a day behind the header", want: nothing, steps: 10, pause: day, step: func(m *machine, n int) {
			behindHeader(m, fmt.Sprintf(album, n))
		}},
	}

	for _, scene := range scenes {
		t.Run(scene.name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			furnish(m)
			settle()
			m.backUp()
			for n := range max(scene.steps, 1) {
				scene.step(m, n)
				m.now = m.now.Add(scene.pause)
				m.backUp()
			}

			if got := reactionOf(m.snapshots(m.repos[0])); got != scene.want {
				t.Errorf("got %s, want %s", got, scene.want)
			}
		})
	}
}

// settle waits until a backup trusts the change times of new files.
func settle() { time.Sleep(50 * time.Millisecond) }

func reactionOf(all []*snapshot.Snapshot) reaction {
	last, _ := snapshot.LastLoss(all)
	switch {
	case last.Open() && last.Garbled:
		return ransomware
	case last.Open():
		return deletion
	case len(snapshot.Pins(all)) > 0:
		return pin
	}
	return nothing
}
