// Package problem defines the result of a health check. All checks produce a [Problem], and the status, the web UI,
// notifications, pings, metrics and exit statuses all render the same [List] of them.
//
// A Problem describes the state of a machine and lasts until its cause is gone. What is wrong with the result of a
// single operation, such as a restore, is a report.Gap.
package problem

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"coffer/internal/advice"
	"coffer/internal/human"
)

// Problem is something that the user should know about their backups.
type Problem struct {
	ID         string      `json:"id,omitempty"` // such as "late:Backup"; it does not change while the problem lasts
	Kind       Kind        `json:"kind"`
	Severity   Severity    `json:"severity"`
	Folder     string      `json:"folder,omitempty"`
	Target     string      `json:"target,omitempty"`
	Since      time.Time   `json:"since,omitzero"`    // when the service first found it
	Text       string      `json:"text"`              // what is wrong and why, in full sentences
	Anonymized string      `json:"general,omitempty"` // the same without names, for messages that other people's servers can read
	Hint       advice.Hint `json:"hint,omitempty"`    // what to do, one step per line
	Cause      Cause       `json:"cause,omitempty"`   // why backups fail, if that is known

	// Files counts the affected files of a problem that is announced again when it grows. It is 0 for other problems.
	Files int `json:"files,omitempty"`

	Timing `json:"-"`

	// Summary and Reason are the two parts of Text, for a front end that shows them separately. Both may be empty.
	Summary string `json:"-"`
	Reason  string `json:"-"`
}

// Timing says when the user is told about a problem. The zero value follows the notification settings.
type Timing struct {
	After               time.Duration // notify once the problem has lasted this long, and remind no more often than that
	MinReminderInterval time.Duration // the least time between reminders, if it is longer than After
	Urgent              bool          // notify at once, whatever the settings say, and list it before others of its severity
	Once                bool          // notify once, without reminders and without a message when the problem ends

	// Transient marks a problem that often ends by itself, such as an outage. It is listed only once it has lasted for
	// After.
	Transient bool

	// Incident marks evidence of an attack, which enters the activity log at once and whenever its text changes, because it
	// may be gone before a notification is due.
	Incident bool
}

// WithReason returns a copy of p with the text "<summary>: <reason>.". Pass both arguments without a full stop.
func (p Problem) WithReason(summary, reason string) Problem {
	p.Summary = summary
	p.Reason = reason
	p.Text = summary + ": " + reason + "."
	return p
}

// Severity says what a problem means for the user. Lower values are worse.
type Severity int

// The severities.
const (
	Error   Severity = iota // files are at risk until the user acts, so the status is bad
	Warning                 // the user is notified, but the status stays good
	Info                    // there is nothing to fix, so the user is not notified
	Passed                  // a check has found nothing; such a result is never on the list of problems
)

var severityNames = []string{Error: "error", Warning: "warning", Info: "info", Passed: "passed"}

func (s Severity) String() string { return severityNames[s] }

// MarshalText implements [encoding.TextMarshaler].
func (s Severity) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler]. An unknown name, which a later version may have written, is read
// as [Error].
func (s *Severity) UnmarshalText(text []byte) error {
	*s = Severity(max(slices.Index(severityNames, string(text)), int(Error)))
	return nil
}

// List collects the results of checks.
type List []Problem

// Fail adds a problem of severity [Error].
func (l *List) Fail(kind Kind, err error, hint advice.Hint) { l.add(kind, Error, hint, err.Error()) }

// Warn adds a problem of severity [Warning].
func (l *List) Warn(kind Kind, hint advice.Hint, format string, args ...any) {
	l.add(kind, Warning, hint, fmt.Sprintf(format, args...))
}

// Inform adds a problem of severity [Info].
func (l *List) Inform(kind Kind, hint advice.Hint, format string, args ...any) {
	l.add(kind, Info, hint, fmt.Sprintf(format, args...))
}

// OK adds the result of a check that has passed.
func (l *List) OK(kind Kind, format string, args ...any) {
	l.add(kind, Passed, nil, fmt.Sprintf(format, args...))
}

func (l *List) add(kind Kind, severity Severity, hint advice.Hint, text string) {
	*l = append(*l, Problem{Kind: kind, Severity: severity, Text: human.Sentence(text), Hint: hint})
}

// SetSubject makes subject part of the ID of the problem that was added last. A check that can report several problems of
// one kind uses it so that each keeps its ID when another is solved.
func (l List) SetSubject(subject string) {
	last := &l[len(l)-1]
	last.ID = string(last.Kind) + ":" + subject
}

// Split separates the problems from the checks that have passed.
func (l List) Split() (open, passed List) {
	for _, p := range l {
		if p.Severity == Passed {
			passed = append(passed, p)
		} else {
			open = append(open, p)
		}
	}
	return open, passed
}

// Ranked returns a copy of l with the worst problem first, in which every problem has a unique ID. An ID consists of
// the problem's own ID or else its kind, followed by its folder or target.
func (l List) Ranked() List {
	ranked := make(List, len(l))
	count := make(map[string]int)
	for i, p := range l {
		p.ID = cmp.Or(p.ID, string(p.Kind))
		if p.Folder != "" || p.Target != "" {
			p.ID += ":" + p.Folder + p.Target
		}
		count[p.ID]++
		if n := count[p.ID]; n > 1 {
			p.ID += fmt.Sprint("#", n)
		}
		ranked[i] = p
	}
	ranked.Sort()
	return ranked
}

// Sort puts the worst problems first, and otherwise keeps their order.
func (l List) Sort() {
	rank := func(p Problem) int {
		if p.Urgent {
			return 2 * int(p.Severity)
		}
		return 2*int(p.Severity) + 1
	}
	slices.SortStableFunc(l, func(a, b Problem) int { return cmp.Compare(rank(a), rank(b)) })
}
