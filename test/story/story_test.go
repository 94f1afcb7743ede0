//go:build linux

package story

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"coffer/backup/backuptest"
	"coffer/internal/env"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

var (
	storyFlag    = flag.String("story", "", "TestStories replays only this story, and prints what coffer says")
	seedFlag     = flag.Uint64("story.seed", 1, "the first seed of TestStories")
	seedsFlag    = flag.Int("story.seeds", 0, "the number of seeds of TestStories (default 100, 6 in CI, and 1 with -short)")
	vaultFlag    = flag.Bool("story.vault", false, "each story of TestStories uses the vault, and not one of ten")
	sheetFlag    = flag.Bool("story.sheet", false, "each story of TestStories has an epilogue about the recovery sheet")
	oftenFlag    = flag.String("story.often", "", "verbs, separated by spaces, that each story of TestStories may use")
	adviceFlag   = flag.Bool("story.advice", false, "TestStories tells only stories about advice")
	shrinkFlag   = flag.Int("story.shrink", 2, "TestStories shrinks this many stories for each kind of complaint")
	durationFlag = flag.Duration("story.time", 0, "TestStories searches for this time, and ignores -story.seeds")
)

// step is a verb with a digit, which selects one of its variants.
type step struct {
	verb string
	n    int
}

// story is a list of steps. As a text, it looks like "edit 3, backup, lose".
type story []step

func (s step) String() string {
	if s.n == 0 {
		return s.verb
	}
	return fmt.Sprint(s.verb, " ", s.n)
}

func (s story) String() string {
	var steps []string
	for _, step := range s {
		steps = append(steps, step.String())
	}
	return strings.Join(steps, ", ")
}

func parseStory(t *testing.T, text string) story {
	var s story
	for part := range strings.SplitSeq(text, ",") {
		verb, digit, hasDigit := strings.Cut(strings.TrimSpace(part), " ")
		if !hasDigit {
			digit = "0"
		}

		n, err := strconv.Atoi(digit)
		if err != nil || n < 0 || n > 9 || verbNamed(verb) == nil {
			t.Fatalf("%q in the story %q is not a verb with a digit", part, text)
		}
		s = append(s, step{verb: verb, n: n})
	}
	return s
}

// generateStory returns the story of a seed. Each story uses only some of the verbs, so that rare combinations are frequent.
// Every other story takes them from [incompleteVerbs].
func generateStory(seed uint64) story {
	random := rand.New(rand.NewPCG(seed, 0))
	chosen := []string{"edit", "edit", "backup", "backup", "backup"}
	chosen = append(chosen, strings.Fields(*oftenFlag)...)
	pool, odds := slices.Sorted(maps.Keys(verbs)), 4
	if seed%2 == 0 {
		pool, odds = incompleteVerbs, 3
	}
	for _, verb := range pool {
		if random.IntN(odds) == 0 {
			chosen = append(chosen, verb)
		}
	}

	var s story
	add := func(verb string) { s = append(s, step{verb: verb, n: random.IntN(10)}) }

	// Most bugs need a second disk, or a folder inside another one, from the start.
	if random.IntN(2) == 0 {
		add("target")
		chosen = append(chosen, "rotate", "plug")
	}
	if random.IntN(4) == 0 {
		add("nest")
	}
	if random.IntN(2) == 0 {
		add("samehome")
	}
	for range 8 + random.IntN(20) {
		add(chosen[random.IntN(len(chosen))])
	}
	s = withSharing(seed, withNewer(seed, withVault(seed, s)))
	return withEpilogue(seed, withFill(seed, s))
}

// TestStoredStories replays each story that has ever failed.
func TestStoredStories(t *testing.T) {
	need.Slow(t)
	text, err := os.ReadFile("testdata/stories.txt")
	if err != nil {
		t.Fatal(err)
	}

	var stories []story
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			stories = append(stories, parseStory(t, line))
		}
	}

	runner := newStoryRunner(t)
	for _, s := range stories {
		result := runner.run(s, io.Discard)
		if result.violation != nil {
			t.Errorf("%s\n%s", replayLine(s), result.violation)
		}
	}
}

// TestStories runs random stories. For each kind of violation, it shrinks the first stories.
func TestStories(t *testing.T) {
	runner := newStoryRunner(t)
	if *storyFlag != "" {
		result := runner.run(parseStory(t, *storyFlag), os.Stdout)
		if result.violation != nil {
			t.Error(result.violation)
		}
		return
	}

	for verb := range strings.FieldsSeq(*oftenFlag) {
		if verbs[verb] == nil {
			t.Fatalf("%q is not in the table verbs", verb)
		}
	}

	var stories, steps, commands int
	var outcomes adviceOutcomes
	violations := make(map[string]int)
	try := func(seed uint64, s story) {
		result := runner.run(s, io.Discard)
		stories++
		steps += len(s)
		commands += result.commands
		outcomes.add(result.advice)
		if result.violation == nil {
			return
		}

		found := result.violation
		violations[found.kind]++
		if violations[found.kind] <= *shrinkFlag {
			s, found = runner.shrink(s, found)
		}
		t.Errorf("seed %d: %s\n%s", seed, replayLine(s), found)
	}

	// The stored stories cover what has failed before, so a few seeds are enough for CI.
	seeds := uint64(need.Rounds(t, 1, 100))
	if need.InCI() {
		seeds = min(seeds, 6)
	}
	seeds = cmp.Or(uint64(*seedsFlag), seeds)

	began := time.Now()
	for seed := *seedFlag; time.Since(began) < *durationFlag || *durationFlag == 0 && seed-*seedFlag < seeds; seed++ {
		if !*adviceFlag {
			try(seed, generateStory(seed))
		}

		// Without a flag, only the first seeds have a story about advice, which keeps the usual run short.
		if *adviceFlag || *durationFlag > 0 || seed-*seedFlag < uint64(need.Rounds(t, 1, 12)) {
			try(seed, generateAdviceStory(seed))
		}
	}

	for _, kind := range slices.Sorted(maps.Keys(violations)) {
		t.Logf("%d times: %s", violations[kind], kind)
	}
	t.Logf("%d stories, %d steps and %d commands in %s", stories, steps, commands, time.Since(began).Round(time.Second))
	t.Log(outcomes)
}

func replayLine(s story) string { return fmt.Sprintf("make story STORY='%s'", s) }

// violation is what an oracle has found.
type violation struct {
	kind   string // the same for all stories with this bug
	detail string
}

func (v *violation) String() string { return v.kind + ": " + strings.TrimSpace(v.detail) }

// storyRunner runs stories. It owns the environment of the process, so its test must not be parallel.
type storyRunner struct {
	t        *testing.T
	dir      string
	sabotage func(*commandResult) // see [world]
}

func newStoryRunner(t *testing.T) *storyRunner {
	runner := &storyRunner{t: t, dir: testfiles.FastTempDir(t, "coffer-stories")}
	t.Cleanup(func() { env.Set(nil) })

	// The world sets the first two variables. The others would lead coffer to the folders and services of the real user.
	for _, name := range []string{
		"HOME", "COFFER_CONFIG", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "XDG_RUNTIME_DIR",
		"INVOCATION_ID", "NOTIFY_SOCKET", "WATCHDOG_USEC",
	} {
		t.Setenv(name, "")
	}
	for _, name := range []string{"DBUS_SYSTEM_BUS_ADDRESS", "DBUS_SESSION_BUS_ADDRESS", "DOCKER_HOST"} {
		t.Setenv(name, "unix:path="+filepath.Join(runner.dir, "nothing"))
	}

	// With the usual sizes, a story would spend most of its time on clearing buffers.
	backuptest.UseSmallFormat(t)
	percent := debug.SetGCPercent(800)
	t.Cleanup(func() { debug.SetGCPercent(percent) })

	t.Cleanup(emptyPools)

	backuptest.StartDecompressor(t)
	return runner
}

// emptyPools empties the pool of compressors, whose channels belong to the last bubble. That takes two collections.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

// storyResult is the result of a story.
type storyResult struct {
	violation *violation // nil: all oracles are satisfied
	commands  int
	advice    *adviceState // nil unless the story is about advice
}

// run runs a story, and writes all commands and their output to transcript.
func (runner *storyRunner) run(s story, transcript io.Writer) storyResult {
	t := runner.t

	// If the service panics, this file stays, and says in which story.
	err := os.WriteFile(filepath.Join(runner.dir, "story.txt"), []byte(replayLine(s)+"\n"), 0o600)
	if err != nil {
		t.Fatal(err)
	}

	w := newWorld(filepath.Join(runner.dir, "world"), transcript)
	w.sabotage = runner.sabotage
	if slices.ContainsFunc(s, func(s step) bool { return s.verb == "heirs" }) {
		w.restoreProgram = testuser.Program(t, "coffer-restore")
	}
	env.Set(w.sim)
	stopServer := w.startServer(t, s)
	cryptotest.SetGlobalRandom(t, 1)

	actions, end := []func(){w.setUp}, w.end
	if slices.ContainsFunc(s, func(s step) bool { return adviceVerbs[s.verb] != nil }) {
		actions, end = append(actions, w.setUpAdvice), w.endAdvice
	}
	for _, step := range s {
		actions = append(actions, func() {
			fmt.Fprintf(transcript, "\n== %s (%s)\n", step, time.Now().Format(time.DateTime))
			verbNamed(step.verb)(w, step.n)
		})
	}
	if !slices.ContainsFunc(s, func(s step) bool { return s.verb == "end" }) {
		actions = append(actions, end)
	}

	// Each start of the machine has its own bubble, because the clock of a bubble cannot go back.
	for len(actions) > 0 && w.violation == nil {
		emptyPools()
		synctest.Test(t, func(*testing.T) { actions = w.runBoot(actions) })
	}

	stopServer()
	err = os.RemoveAll(w.root)
	if err != nil {
		t.Fatal(err)
	}
	return storyResult{violation: w.violation, commands: w.commands, advice: w.advice}
}

// shrink removes steps and digits from s, as long as the kind of the violation stays the same.
func (runner *storyRunner) shrink(s story, found *violation) (story, *violation) {
	try := func(simpler story) {
		again := runner.run(simpler, io.Discard).violation
		if again != nil && again.kind == found.kind {
			s = simpler
			found = again
		}
	}

	for size := len(s) / 2; size > 0; size /= 2 {
		for i := len(s) - size; i >= 0; i = min(i, len(s)) - size {
			try(slices.Delete(slices.Clone(s), i, i+size))
		}
	}
	for i := range s {
		if s[i].n != 0 {
			simpler := slices.Clone(s)
			simpler[i].n = 0
			try(simpler)
		}
	}
	return s, found
}
