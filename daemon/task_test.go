package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"coffer/backup/report"
	"coffer/daemon/internal/upkeep"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/test/need"
	"coffer/test/testfiles"
)

// machineClock simulates the clocks of a machine that sleeps and restarts, and whose wall clock
// changes.
type machineClock struct {
	mu    sync.Mutex
	boot  string
	wall  time.Duration // error of the wall clock
	awake time.Time     // when the machine started
	slept time.Duration // since the machine started
}

func (c *machineClock) read() clockReading {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now().Add(c.slept)
	return clockReading{Wall: now.Round(0).Add(c.wall), Boot: c.boot, Up: now.Sub(c.awake)}
}

func (c *machineClock) set(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn()
}

// countingTask is a task that records its rounds.
type countingTask struct {
	mu     sync.Mutex
	at     []time.Time
	rounds []int
	fault  error
	during func(ctx context.Context) error
}

func (c *countingTask) task(name string, every time.Duration) upkeep.Task {
	return upkeep.Task{Name: name, Interval: every, Run: func(ctx context.Context, _ *machine.MaintenanceLock, _ string, part upkeep.Subset) (upkeep.Result, error) {
		part.Width = 1
		round := int(part.From)
		c.mu.Lock()
		c.at, c.rounds = append(c.at, time.Now()), append(c.rounds, round)
		fault, during := c.fault, c.during
		c.mu.Unlock()
		if during != nil {
			if err := during(ctx); err != nil {
				return upkeep.Result{}, err
			}
		}
		return upkeep.Result{Text: fmt.Sprintf("round %d", round), Subset: part}, fault
	}}
}

func (c *countingTask) runs() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.at)
}

// withTask puts the task and the clock into a daemon.
func withTask(c *countingTask, clock *machineClock, every time.Duration) func(fixture, *setup) {
	return func(_ fixture, cfg *setup) {
		cfg.tasks = []upkeep.Task{c.task("check", every)}
		cfg.system.clocks = clock.read
	}
}

const week = 7 * 24 * time.Hour

func newMachineClock() *machineClock { return &machineClock{boot: "first", awake: time.Now()} }

// simulateKill remembers the content of the state file. undo writes this content back, as if kill -9 had prevented all later
// changes.
func simulateKill(t *testing.T, b fixture) (undo func()) {
	t.Helper()
	data, err := os.ReadFile(b.state.file.Path)
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := os.WriteFile(b.state.file.Path, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// TestTaskInterval: a task runs at its interval, the first time earlier, and gets the number of its
// round.
func TestTaskInterval(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		c := new(countingTask)
		b := startFixture(t, state, withTask(c, newMachineClock(), week))
		advance(week/10 + week/20 + time.Hour)
		if n := c.runs(); n != 1 {
			t.Fatalf("%d runs in a day", n)
		}
		advance(15 * 24 * time.Hour)
		if n := c.runs(); n < 2 || n > 3 {
			t.Errorf("%d runs in sixteen days", n)
		}
		for i := 1; i < c.runs(); i++ {
			if gap := c.at[i].Sub(c.at[i-1]); gap < week*9/10 || gap > week*11/10+pollInterval {
				t.Errorf("run %d after %v", i, gap)
			}
			if c.rounds[i] != i {
				t.Errorf("run %d is called round %d", i, c.rounds[i])
			}
		}
		st := b.Status().Targets[0].Tasks[0]
		if st.Running || st.Result == "" || st.LastOK.IsZero() || !st.Next.After(time.Now()) {
			t.Errorf("got %+v", st)
		}
	})
}

// TestTaskClockJumps: a daily task runs once a day, whatever happens to the wall clock.
func TestTaskClockJumps(t *testing.T) {
	need.Slow(t)
	for _, jump := range []time.Duration{-10 * 365 * 24 * time.Hour, -time.Hour, 30 * 24 * time.Hour} {
		t.Run(jump.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, state string, start time.Time) {
				c, clock := new(countingTask), newMachineClock()
				b := startFixture(t, state, withTask(c, clock, 24*time.Hour))
				for step := range 21 {
					advance(8 * time.Hour)
					switch step {
					case 4, 13:
						clock.set(func() { clock.wall += jump })
					case 6, 15: // simulates kill -9: the last written state
						copied := simulateKill(t, b)
						b.stop()
						copied()
						b = startFixture(t, state, withTask(c, clock, 24*time.Hour))
					}
				}
				synctest.Wait()
				if n := c.runs(); n < 6 || n > 8 {
					t.Errorf("%d runs in a week", n)
				}
				for i := 1; i < c.runs(); i++ {
					if gap := c.at[i].Sub(c.at[i-1]); gap < 20*time.Hour || gap > 28*time.Hour {
						t.Errorf("run %d after %v", i, gap)
					}
				}
			})
		})
	}
}

// TestTaskBrokenClock: a machine without a clock battery runs six hours a day. Its tasks still run, because the service
// adds up these hours.
func TestTaskBrokenClock(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		c := new(countingTask)
		for day := range 60 {
			clock := &machineClock{boot: fmt.Sprint("boot ", day), awake: time.Now(), wall: time.Until(start)}
			b := startFixture(t, state, withTask(c, clock, week))
			advance(6 * time.Hour)
			b.stop()
			advance(18 * time.Hour)
		}
		if n := c.runs(); n < 2 || n > 4 { // the machine was on for 360 hours
			t.Errorf("%d runs", n)
		}
	})
}

// TestTaskCatchUp: a task that was due while the machine was off runs once, some minutes after the
// backups.
func TestTaskCatchUp(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		c, clock := new(countingTask), newMachineClock()
		b := startFixture(t, state, withTask(c, clock, week))
		advance(2 * 24 * time.Hour)
		b.stop()
		advance(5 * week) // off
		clock.set(func() { clock.boot, clock.awake = "second", time.Now() })
		b = startFixture(t, state, withTask(c, clock, week))
		advance(time.Minute)
		if n := c.runs(); n != 1 {
			t.Errorf("%d runs before the backups", n)
		}
		advance(time.Hour)
		if n := c.runs(); n != 2 {
			t.Errorf("%d runs after five weeks off", n)
		}
		clock.set(func() { clock.slept += 3 * week })
		b.current.Load().targets[0].delayTasks() // what watchConditions does
		advance(time.Hour)
		if n := c.runs(); n != 3 {
			t.Errorf("%d runs after three weeks of sleep", n)
		}
		advance(24 * time.Hour)
		if n := c.runs(); n != 3 {
			t.Errorf("%d runs, twice in one interval", n)
		}
	})
}

// TestTaskKilled: a task that kill -9 interrupted runs again.
func TestTaskKilled(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		c, clock := new(countingTask), newMachineClock()
		c.during = func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		b := startFixture(t, state, withTask(c, clock, week))
		advance(2 * 24 * time.Hour)
		if st := b.Status().Targets[0].Tasks[0]; !st.Running {
			t.Errorf("got %+v", st)
		}
		b.stop()
		c.during = nil
		b = startFixture(t, state, withTask(c, clock, week))
		advance(time.Hour)
		if fmt.Sprint(c.rounds) != "[0 0]" || b.Status().Targets[0].Tasks[0].LastOK.IsZero() {
			t.Errorf("rounds %v, %+v", c.rounds, b.Status().Targets[0].Tasks[0])
		}
	})
}

// TestTaskFailures: after an error, a task is repeated with growing delays. Damage is reported, and
// checked again in the next round.
func TestTaskFailures(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		c := &countingTask{fault: errors.New("no route to host")}
		b := startFixture(t, state, withTask(c, newMachineClock(), week))
		advance(3 * 24 * time.Hour)
		if n := c.runs(); n < 30 || n > 90 { // after the first failures, one attempt each hour
			t.Errorf("%d attempts", n)
		}
		advance(2 * 24 * time.Hour)
		b.notices.want(t, "problem: task:home")
		c.mu.Lock()
		c.fault = upkeep.DamageError{Err: errhint.With(errors.New("2 objects are damaged"), "coffer check --repair")}
		c.mu.Unlock()
		advance(2 * time.Hour)
		n := c.runs()
		advance(5 * 24 * time.Hour)
		if c.runs() != n {
			t.Error("damage was looked for again at once")
		}
		if st := b.Status().Targets[0].Tasks[0]; st.Hint.String() != "coffer check --repair" || !st.foundDamage ||
			st.Error != "2 objects are damaged" {
			t.Errorf("got %+v", st)
		}
		c.mu.Lock()
		c.fault = errors.New("no route to host")
		c.mu.Unlock()
		advance(4 * 24 * time.Hour)
		if st := b.Status().Targets[0].Tasks[0]; c.runs() == n || !st.foundDamage {
			t.Errorf("a check that failed has hidden the damage: %+v", st)
		}
		c.mu.Lock()
		c.fault = nil
		c.mu.Unlock()
		advance(2 * time.Hour)
		if st := b.Status().Targets[0].Tasks[0]; st.Error != "" || st.Result != "round 0" {
			t.Errorf("after it was repaired: %+v", st)
		}
	})
}

// TestTaskSubsets: damage in one subset does not delay the checks of others. It is reported until the same subset is
// intact.
func TestTaskSubsets(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		c := new(countingTask)
		bad := upkeep.DamageError{Err: errors.New("damage in part 1")}
		b := startFixture(t, state, func(b fixture, cfg *setup) {
			task := c.task("read", 24*time.Hour)
			run := task.Run
			task.Run = func(ctx context.Context, _ *machine.MaintenanceLock, _ string, part upkeep.Subset) (upkeep.Result, error) {
				result, err := run(ctx, nil, "", part)
				if part.From == 1 {
					return result, bad
				}
				return result, err
			}
			cfg.tasks, cfg.system.clocks = []upkeep.Task{task}, newMachineClock().read
		})
		for c.runs() < 8 {
			advance(time.Hour)
			if st := b.Status().Targets[0].Tasks[0]; c.runs() >= 2 &&
				(!st.foundDamage || st.Error != "damage in part 1") {
				t.Fatalf("run %d: solved: %+v", c.runs(), st)
			}
		}
		if got := fmt.Sprint(c.rounds[:8]); got != "[0 1 1 2 1 3 1 4]" {
			t.Errorf("rounds %s", got)
		}
	})
}

func TestDamageLastsUntilSubsetIsIntact(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		c, damage := new(countingTask), upkeep.DamageError{Err: errors.New("damaged")}
		b := startFixture(t, state, withTask(c, newMachineClock(), time.Hour))
		for i, run := range []struct {
			name    string
			result  error
			damaged bool
		}{
			{"the first check", damage, true},
			{"a recheck", damage, true},
			{"a check of another subset", nil, true},
			{"a recheck that fails", errors.New("no route to host"), true},
			{"a recheck after the repair", nil, false},
		} {
			c.mu.Lock()
			c.fault = run.result
			c.mu.Unlock()
			for began := time.Now(); c.runs() == i; time.Sleep(pollInterval) {
				if time.Since(began) > 48*time.Hour {
					t.Fatalf("%s does not start", run.name)
				}
			}
			synctest.Wait()
			if st := b.Status().Targets[0].Tasks[0]; st.foundDamage != run.damaged {
				t.Errorf("after %s: %+v", run.name, st)
			}
		}
	})
}

func TestManualCheckEndsDamage(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		damage := upkeep.DamageError{Err: errors.New("damaged")}
		check, restoreTest := &countingTask{fault: damage}, &countingTask{fault: damage}
		b := startFixture(t, state, func(_ fixture, cfg *setup) {
			cfg.tasks = []upkeep.Task{check.task(upkeep.Check, 10*time.Hour), restoreTest.task("restore_test", 10*time.Hour)}
			cfg.system.clocks = newMachineClock().read
		})
		advance(2 * time.Hour)
		before := b.Status().Targets[0]
		if !before.Tasks[0].foundDamage {
			t.Fatalf("got %+v", before.Tasks)
		}

		b.MarkIntact(before.Name)
		advance(10 * time.Minute)
		if tasks := b.Status().Targets[0].Tasks; tasks[0].foundDamage || !tasks[1].foundDamage || restoreTest.runs() != 2 {
			t.Errorf("after %d restore tests: %+v", restoreTest.runs(), tasks)
		}
	})
}

func TestReadClocks(t *testing.T) {
	a := readClocks()
	b := readClocks()
	if a.Boot == "" || b.Up <= 0 || b.since(a) < 0 || b.since(a) > time.Minute {
		t.Errorf("%+v after %+v", b, a)
	}
}

// A task that needs the maintenance lock stays due for as long as another operation has it, without delaying the tasks
// that need none. Then it runs, and releases the lock.
func TestTaskWaitsForLock(t *testing.T) {
	m := &machine.Machine{Settings: &config.Settings{StateDir: t.TempDir()}, Log: zap.NewNop()}
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		held, err := m.TryLockMaintenance("an import")
		testfiles.Must(t, err)
		prune, renewal := new(countingTask), new(countingTask)
		startFixture(t, state, func(_ fixture, cfg *setup) {
			cfg.tasks = []upkeep.Task{prune.task("prune", 24*time.Hour), renewal.task("renew_locks", 24*time.Hour)}
			cfg.tasks[0].TryLock = m.TryLockMaintenance
			cfg.system.clocks = newMachineClock().read
		})

		advance(40 * time.Hour)
		if prune.runs() != 0 || renewal.runs() != 2 {
			t.Fatalf("%d prunes and %d renewals while the lock was held", prune.runs(), renewal.runs())
		}

		held.Release()
		advance(2 * pollInterval)
		lock, err := m.TryLockMaintenance("a purge")
		defer lock.Release()
		if n := prune.runs(); n != 1 || err != nil {
			t.Errorf("%d prunes, and then the lock gives %v", n, err)
		}
	})
}

// If the lock cannot be taken at all, the task fails instead of running without it.
func TestTaskFailsWithoutLock(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		c := new(countingTask)
		b := startFixture(t, state, func(b fixture, cfg *setup) {
			withTask(c, newMachineClock(), 24*time.Hour)(b, cfg)
			cfg.tasks[0].TryLock = func(string) (*machine.MaintenanceLock, error) { return nil, errors.New("no lock") }
		})

		advance(6 * time.Hour)
		if task := b.Status().Targets[0].Tasks[0]; c.runs() != 0 || task.Error != "no lock" {
			t.Errorf("%d runs, and the status %+v", c.runs(), task)
		}
	})
}

// A check that fails after its downloads does not repeat them until its budget allows it.
func TestFailedTaskWaitsForBudget(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		const rest = 5 * time.Hour
		c := &countingTask{fault: errors.New("the connection broke")}
		startFixture(t, state, func(b fixture, cfg *setup) {
			task := c.task("check", 24*time.Hour)
			run := task.Run
			task.Run = func(ctx context.Context, _ *machine.MaintenanceLock, target string, part upkeep.Subset) (upkeep.Result, error) {
				_, err := run(ctx, nil, target, part)
				return upkeep.Result{Cooldown: rest}, err
			}
			cfg.tasks = []upkeep.Task{task}
			cfg.system.clocks = newMachineClock().read
		})

		advance(3 * rest)
		if c.runs() < 2 {
			t.Fatalf("%d runs", c.runs())
		}
		if waited := c.at[1].Sub(c.at[0]); waited < rest {
			t.Errorf("the check ran again after %v", waited)
		}
	})
}

// The backups of a newer coffer are a problem immediately, and are not called damaged.
func TestTaskFindsNewerFormat(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		c := &countingTask{fault: report.ErrVersion}
		b := startFixture(t, state, withTask(c, newMachineClock(), week))
		for c.runs() < 2 {
			advance(time.Minute)
		}

		found := b.Status().Problems
		if len(found) != 1 || found[0].Kind != problem.NewerFormat || found[0].Severity != problem.Error {
			t.Errorf("got %+v", found)
		}
	})
}
