package appbackup

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
)

var (
	oneStory  = flag.String("story", "", "replay only this story, and show each call")
	firstSeed = flag.Uint64("story.seed", 1, "the seed of the first random story")
	searchFor = flag.Duration("story.time", 0, "tell random stories for so long")
)

// TestPhoneStories tells random stories of two phones. docs/design/testing.md explains them.
func TestPhoneStories(t *testing.T) {
	server := newAppServer(t, 3)

	// A checkpoint waits for uploads while it holds a mutex, which would stop the fake clock.
	defer func(every time.Duration) { checkpointEvery = every }(checkpointEvery)
	checkpointEvery = day

	if *oneStory != "" {
		if found := runStory(t, server, strings.Split(*oneStory, ", "), true); found != nil {
			t.Errorf("%s: %s", found.kind, found.text)
		}
		return
	}

	if !need.Short(t) {
		stored, err := os.ReadFile("testdata/stories.txt")
		must(t, err)
		for line := range strings.Lines(string(stored)) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
				runAndShrink(t, server, strings.Split(line, ", "))
			}
		}
	}

	start := time.Now()
	count := uint64(0)
	for ; count < uint64(need.Rounds(t, 2, 16)) || time.Since(start) < *searchFor; count++ {
		runAndShrink(t, server, randomStory(*firstSeed+count))
	}
	t.Logf("told the seeds %d to %d", *firstSeed, *firstSeed+count-1)
}

func randomStory(seed uint64) (steps []string) {
	var weighted []string
	for _, v := range verbs {
		weighted = append(weighted, slices.Repeat([]string{v.name}, v.weight)...)
	}

	if seed%2 == 0 {
		steps = append(steps, "google 0")
	}
	random := rand.New(rand.NewPCG(seed, 0))
	for range 5 + random.IntN(20) {
		steps = append(steps, fmt.Sprint(weighted[random.IntN(len(weighted))], " ", random.IntN(10)))
	}
	return steps
}

// runAndShrink tells a story. If it fails, judge reports the shortest story that it finds with the same kind of
// complaint.
func runAndShrink(t *testing.T, server *appServer, steps []string) {
	found := runStory(t, server, steps, false)
	if found == nil {
		return
	}

	for i := range slices.Backward(steps) {
		shorter := slices.Delete(slices.Clone(steps), i, i+1)
		if again := runStory(t, server, shorter, false); again != nil && again.kind == found.kind {
			steps = shorter
			found = again
		}
	}
	t.Errorf("%s: %s\nmake phone-story STORY='%s'", found.kind, found.text, strings.Join(steps, ", "))
}

// violation ends a story. Its kind is the same for all stories with the same bug.
type violation struct{ kind, text string }

func violate(kind, format string, args ...any) {
	panic(&violation{kind, fmt.Sprintf(format, args...)})
}

// runStory returns the first complaint of the oracles, or nil.
func runStory(t *testing.T, server *appServer, steps []string, verbose bool) (found *violation) {
	withFakeClock(t, func(t *testing.T) {
		defer func() {
			stopped := recover()
			if found, _ = stopped.(*violation); found == nil && stopped != nil {
				panic(stopped)
			}
		}()

		w := newStoryWorld(t, server, verbose)
		for _, step := range steps {
			var name string
			var variant int
			_, err := fmt.Sscan(step, &name, &variant)
			i := slices.IndexFunc(verbs, func(v verb) bool { return v.name == name })
			if err != nil || i < 0 {
				t.Fatalf("%q is not a verb with a digit", step)
			}

			w.log("%s", step)
			verbs[i].do(w, variant)
			time.Sleep(time.Minute)
		}
		w.end()
	})
	return found
}
