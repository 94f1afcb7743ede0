package checkup

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"coffer/internal/problem"
	"coffer/machine"
	"coffer/vault/client"
)

// Scope says how far a check has to look, and therefore how often it can run.
type Scope int

// The scopes, from the cheapest to the most expensive.
const (
	instant    Scope = iota // reads only coffer's state, so it runs whenever the problems are listed
	Local                   // asks the system or other programs on this machine
	Remote                  // contacts the targets
	background              // does work of its own, such as renewing the password, so only the service runs it
)

// check is an entry of [checks].
type check struct {
	run runner

	// runVault replaces run in the check of the vault, whose report the monitor keeps for [Monitor.Password].
	runVault func(context.Context, *machine.Machine) (*client.Report, problem.List)

	// anonymized and timing are the defaults for the fields of the same names in the problems that run returns.
	anonymized string
	timing     problem.Timing

	// Unless the scope is instant, the service repeats the check at the interval every, and whenever the comparable
	// result of input changes. Without an input function, it does so when the settings are reloaded. An instant
	// check that has an interval reuses its result under the same conditions.
	scope Scope
	every time.Duration
	input func(*machine.Machine) any
}

type runner func(context.Context, *machine.Machine) problem.List

// nonBlocking adapts a check that cannot block.
func nonBlocking(run func(*machine.Machine) problem.List) runner {
	return func(_ context.Context, m *machine.Machine) problem.List { return run(m) }
}

// eachTarget adapts a check of one target.
func eachTarget(run func(*machine.Target) problem.List) runner {
	return func(_ context.Context, m *machine.Machine) (found problem.List) {
		for _, t := range m.Targets() {
			for _, p := range run(t) {
				p.Target = t.Name
				found = append(found, p)
			}
		}
		return found
	}
}

// perform runs c and completes its problems with the defaults. Only the check of the vault has a report.
func (c *check) perform(ctx context.Context, m *machine.Machine) (report *client.Report, found problem.List) {
	if c.runVault != nil {
		report, found = c.runVault(ctx, m)
	} else {
		found = c.run(ctx, m)
	}

	found, _ = found.Split()
	for i, p := range found {
		found[i].Anonymized = cmp.Or(p.Anonymized, c.anonymized)
		found[i].Timing = cmp.Or(p.Timing, c.timing)
	}
	return report, found
}

func (c *check) inputOf(m *machine.Machine) any {
	if c.input == nil {
		return m
	}
	return c.input(m)
}

// Monitor runs the checks of a machine, and remembers the results of those that are too slow to run every time. The
// zero value is ready for use, and it is safe for concurrent use.
type Monitor struct {
	mu      sync.Mutex
	results map[*check]result
}

// result is the outcome of a check's latest run.
type result struct {
	found     problem.List
	report    *client.Report
	startedAt time.Time
	input     any
}

// Problems returns the machine's problems without blocking. Slow checks contribute the results of their latest run.
func (mon *Monitor) Problems(m *machine.Machine) (all problem.List) {
	for i := range checks {
		c := &checks[i]
		if c.scope == instant && mon.isDue(c, m) {
			all = append(all, mon.run(context.Background(), c, m)...)
		} else {
			all = append(all, mon.result(c).found...)
		}
	}
	return all
}

// Refresh repeats the slow checks up to the given scope.
func (mon *Monitor) Refresh(ctx context.Context, m *machine.Machine, limit Scope) {
	for i := range checks {
		if c := &checks[i]; c.scope != instant && c.scope <= limit {
			mon.run(ctx, c, m)
		}
	}
}

// RunDue repeats the slow checks whose interval has passed or whose input has changed. The service calls it once a
// minute.
func (mon *Monitor) RunDue(ctx context.Context, m *machine.Machine) {
	for i := range checks {
		if c := &checks[i]; c.scope != instant && mon.isDue(c, m) {
			mon.run(ctx, c, m)
		}
	}
}

func (mon *Monitor) isDue(c *check, m *machine.Machine) bool {
	// This uses the wall clock, because the monotonic one stops while the machine sleeps.
	last := mon.result(c)
	return time.Now().Round(0).Sub(last.startedAt).Abs() >= c.every || last.input != c.inputOf(m)
}

func (mon *Monitor) result(c *check) result {
	mon.mu.Lock()
	defer mon.mu.Unlock()
	return mon.results[c]
}

// run runs c, and stores and returns its result unless it was interrupted.
func (mon *Monitor) run(ctx context.Context, c *check, m *machine.Machine) problem.List {
	start, input := time.Now(), c.inputOf(m)
	report, found := c.perform(ctx, m)
	if ctx.Err() != nil {
		return nil
	}

	// A slow check may have changed its own input.
	if c.scope != instant {
		input = c.inputOf(m)
	}

	mon.mu.Lock()
	defer mon.mu.Unlock()

	// A target that could not be examined keeps the problems that it had.
	for _, earlier := range mon.results[c].found {
		unexamined := func(p problem.Problem) bool { return p.Transient && p.Target == earlier.Target }
		if !earlier.Transient && slices.ContainsFunc(found, unexamined) {
			found = append(found, earlier)
		}
	}

	if mon.results == nil {
		mon.results = make(map[*check]result)
	}
	mon.results[c] = result{found: found, report: report, startedAt: start.Round(0), input: input}
	return found
}
