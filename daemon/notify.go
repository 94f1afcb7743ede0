package daemon

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/notify"
	"coffer/internal/problem"
	"coffer/internal/sleep"
)

// problemRecord is the persisted state of a problem. Times are readings of [Daemon.clock], where 0 means never.
type problemRecord struct {
	Problem       problem.Problem `json:"problem"`
	Since         time.Duration   `json:"since"`
	NotifiedAt    time.Duration   `json:"told,omitzero"`        // when the user was last notified
	ResolvedAt    time.Duration   `json:"gone,omitzero"`        // when the problem was first absent
	NotifiedFiles int             `json:"told_files,omitempty"` // of Problem, when the user was last notified
	Once          bool            `json:"once,omitempty"`       // of Problem, whose JSON lacks this field
}

// watchProblems notifies the user of new, ongoing and resolved problems and pings the monitors. It checks every
// minute and after each backup.
func (d *Daemon) watchProblems() error {
	tick := time.NewTicker(problemCheckInterval)
	defer tick.Stop()

	pinged := make(map[string]ping)
	for {
		select {
		case <-d.ctx.Done():
			return nil
		case <-tick.C:
		case <-d.recheck:
		}

		st := d.Status()
		d.notifyProblems(&st)
		d.pingMonitors(&st, pinged)
		d.RestAfterStatus(d.ctx)
	}
}

// RestAfterStatus paces a loop that computes the status after events. Both the cost of a status and the number of events grow with
// the number of jobs, so it waits in proportion to them, and not at all if there are fewer than ten.
func (d *Daemon) RestAfterStatus(ctx context.Context) {
	const restPerTenJobs = 200 * time.Millisecond
	if tens := len(d.current.Load().jobs) / 10; tens > 0 {
		sleep.For(ctx, time.Duration(tens)*restPerTenJobs)
	}
}

// notifyProblems sends the notifications that have become due since the last call: new problems, resolved problems and
// reminders.
func (d *Daemon) notifyProblems(st *Status) {
	found := d.problems(st)
	for _, p := range d.state.newIncidents(found) {
		d.publishProblem(notify.Started, p)
	}

	updates, changed := d.state.updateProblems(found, d.clock(), d.Machine().Settings.Notify)
	for _, change := range []notify.Change{notify.Started, notify.Resolved, notify.Reminder} {
		about := updates[change]
		if len(about) == 0 {
			continue
		}
		for _, p := range about {
			d.log.Warn(string(change), zap.String("problem", p.ID), zap.String("text", p.Text),
				zap.String("hint", p.Hint.Line()))
			if published := p.Incident && change == notify.Started; !published {
				d.publishProblem(change, p)
			}
		}
		d.config.notify(d.notifier, d.ctx, d.Machine().Settings, notify.Notice{Change: change, Problems: about})
	}

	// Save last, so that a problem marked as notified is persisted together with its unsent messages.
	d.state.read(func(c *stateFile) { changed = changed || !reflect.DeepEqual(c.Unsent, d.notifier.Unsent()) })
	if changed || d.state.lastWriteError() != nil {
		d.state.save()
	}
}

func (d *Daemon) publishProblem(change notify.Change, p problem.Problem) {
	d.events.publish(Event{Kind: ProblemUpdate, Folder: p.Folder, Target: p.Target, Result: string(change), Error: p.Text, Hint: p.Hint})
}

// newIncidents returns the incidents among found that were not there at the last check, or had another text.
func (s *state) newIncidents(found problem.List) problem.List {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := make(map[string]bool)
	for _, record := range s.data.Problems {
		if record.ResolvedAt == 0 {
			known[record.Problem.Text] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(found), func(p problem.Problem) bool { return !p.Incident || known[p.Text] })
}

// notifyInfo logs text and sends it to the user as an informational notification.
func (d *Daemon) notifyInfo(text string) {
	d.log.Info(text)
	d.config.notify(d.notifier, d.ctx, d.Machine().Settings, notify.Notice{Change: notify.News, Text: text})
}

// Alert warns the owner of a security-sensitive action, in case someone else performed it. It publishes an event and
// notifies every channel. The first argument describes the action, as in "Your recovery sheet was shown in a browser". Both
// arguments are sent unredacted, so they must not contain private names, such as those of files.
func (d *Daemon) Alert(what string, hint advice.Hint) {
	now := time.Now()
	text := fmt.Sprintf("%s %s. %s", what, human.When(now, now), hint)
	d.log.Warn(text)
	d.events.publish(Event{Kind: Alerted, Result: what, Hint: hint})
	d.config.notify(d.notifier, d.ctx, d.Machine().Settings, notify.Notice{Change: notify.Alert, Text: text})
}

// updateProblems replaces the recorded problems with the given ones. It returns the notifications that are due:
// problems past their grace period, reminders and resolved problems. It also reports whether the state file needs
// saving. The current time must come from [Daemon.clock].
func (s *state) updateProblems(
	found problem.List, now time.Duration, policy config.Notify,
) (updates map[notify.Change]problem.List, changed bool) {
	updates = make(map[notify.Change]problem.List)
	s.mu.Lock()
	defer s.mu.Unlock()

	after, remind := time.Duration(policy.After), time.Duration(policy.Remind)
	before := s.data.Problems
	all := make(map[string]problemRecord)
	for _, p := range found {
		record, known := before[p.ID]

		// A recurring urgent problem counts as new, for example when ransomware encrypts the restored files.
		returned := p.Urgent && record.ResolvedAt != 0
		if !known || returned {
			record = problemRecord{Since: now}
			record.Problem.Since = time.Now().Round(0)
		}
		p.Since = record.Problem.Since
		record.Problem = p
		record.ResolvedAt = 0
		record.Once = p.Once

		notified := record.NotifiedAt != 0
		due := p.Urgent || now-record.Since >= max(p.After, after)

		// The user may have taken the first notification for a false alarm.
		grown := notified && p.Files > record.NotifiedFiles && now-record.NotifiedAt >= growthGrace
		switch {
		case p.Severity == problem.Info:
		case (!notified && due) || grown:
			updates[notify.Started] = append(updates[notify.Started], p)
			record.NotifiedAt = now
			record.NotifiedFiles = p.Files
		case notified && !p.Once && remind > 0 && now-record.NotifiedAt >= max(p.After, p.MinReminderInterval, remind):
			updates[notify.Reminder] = append(updates[notify.Reminder], p)
			record.NotifiedAt = now
			record.NotifiedFiles = p.Files
		}
		all[p.ID] = record
	}

	// Handle the problems that have gone away, silently dropping those the user was never notified of.
	for id, record := range before {
		if _, isOpen := all[id]; isOpen || record.NotifiedAt == 0 {
			continue
		}
		if record.ResolvedAt == 0 {
			record.ResolvedAt = now
		}

		// The problem may come back. A warning about a disk vanishes whenever that is unplugged, but is sent only once.
		memory := after
		if record.Once && record.Problem.Target != "" {
			memory = 90 * 24 * time.Hour
		}
		if now-record.ResolvedAt < memory {
			all[id] = record
		} else if !record.Once && record.Problem.Kind != problem.FillingUp { // a forecast also ends by coming true
			updates[notify.Resolved] = append(updates[notify.Resolved], record.Problem)
		}
	}

	s.data.Problems = all
	for _, list := range updates {
		slices.SortFunc(list, func(a, b problem.Problem) int { return a.Since.Compare(b.Since) })
	}
	return updates, !maps.EqualFunc(before, all, func(x, y problemRecord) bool { return reflect.DeepEqual(x, y) })
}

// pastGrace filters out the transient problems that are still within their grace period, and sets Since on the rest. The
// current time must come from [Daemon.clock].
func (s *state) pastGrace(found problem.List, now time.Duration) problem.List {
	all := problem.List{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range found {
		since := now
		p.Since = time.Now().Round(0)
		if k, ok := s.data.Problems[p.ID]; ok {
			since = k.Since
			p.Since = k.Problem.Since
		}
		if !p.Transient || now-since >= p.After {
			all = append(all, p)
		}
	}
	return all
}

// AwaitAlerts returns when all notifications have been delivered or abandoned, or when ctx is done.
func (d *Daemon) AwaitAlerts(ctx context.Context) {
	for len(d.notifier.Unsent()) > 0 {
		select {
		case <-ctx.Done():
			return
		case <-time.After(50 * time.Millisecond):
		}
	}
}
