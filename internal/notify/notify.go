// Package notify reports backup problems by webhook, email and desktop notification. It also pings a dead man's
// switch, an external service that raises an alarm when the pings stop.
//
// Messages omit identifying names, such as those of folders and the host, unless notify.details is enabled or
// they stay on the user's own desktop. URLs and passwords are read from their files on each use (see secrets.go) and never
// appear in logs or errors.
package notify

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/calendar"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/sleep"
)

const (
	timeout         = 30 * time.Second // for one attempt
	minPingInterval = 5 * time.Minute  // between the pings of a folder, because busy folders are saved very often
	pingTTL         = time.Hour        // a later ping would say nothing about the machine

	// resendTTL is the maximum age of a message that is resent after a restart. It keeps messages from piling up for
	// a broken channel.
	resendTTL = 7 * 24 * time.Hour
)

// retries are the delays between delivery attempts, each jittered by up to 25%. A message is dropped if the last
// attempt fails.
var retries = []time.Duration{5 * time.Second, time.Minute, 10 * time.Minute, time.Hour, 6 * time.Hour}

// Change says what happened to problems.
type Change string

// The changes that a [Notice] reports.
const (
	Started  Change = "problem"
	Resolved Change = "solved"
	Reminder Change = "reminder" // the problems still last
	News     Change = "news"     // a text that only the desktop shows
	Alert    Change = "alert"    // an anonymized message about an action that the owner should check
)

// Notice is an event to report to the user.
type Notice struct {
	Change   Change
	Problems problem.List
	Text     string
}

// Message is a notice rendered for delivery on any channel. Its JSON encoding is the webhook body.
type Message struct {
	Event    string       `json:"event"` // "problem", "solved", "reminder", "alert" or "test"
	Time     time.Time    `json:"time"`
	Text     string       `json:"text"` // the whole message for people; chat programs show this field
	Host     string       `json:"host,omitempty"`
	Problems problem.List `json:"problems"`
}

// message renders a notice for a channel. It omits identifying names unless the channel is private or notify.details is
// enabled.
func message(settings *config.Settings, ch channel, n Notice) Message {
	m := Message{Event: string(n.Change), Time: time.Now().UTC(), Problems: problem.List{}}
	if n.Change == News {
		// News stays on this desktop, so it may contain names.
		m.Text = n.Text
		return m
	}
	if n.Change == Alert {
		m.Text = m.subject() + "\n" + n.Text
		return m
	}

	var lines []string
	for _, p := range n.Problems {
		if !ch.private && !settings.Notify.Details {
			p = problem.Problem{Kind: p.Kind, Severity: p.Severity, Since: p.Since, Text: p.Anonymized, Anonymized: p.Anonymized}
		}
		line := human.Line(p.Text) + " (since " + p.Since.In(calendar.Zone()).Format("2006-01-02 15:04") + ")"
		switch {
		case n.Change == Resolved:
			// A phone may show the text without its title.
			line = "resolved: " + line
		case len(p.Hint) > 0:
			line += "\n  what to do: " + p.Hint.Line()
		}
		lines = append(lines, "- "+line)
		m.Problems = append(m.Problems, p)
	}
	if n.Change != Resolved && len(n.Problems) > 0 && !ch.private {
		lines = append(lines, fmt.Sprintf("Run %q on that computer for details.", action.ShowStatus))
	}

	first := m.subject()
	if settings.Notify.Details {
		m.Host = settings.Host
		first += " on " + settings.Host
	}
	lines = slices.Insert(lines, 0, first)
	m.Text = strings.Join(lines, "\n")
	return m
}

// subject returns the first line of the message.
func (m *Message) subject() string {
	what := "a problem with the backups"
	if n := len(m.Problems); n > 1 {
		what = fmt.Sprintf("%d problems with the backups", n)
	}

	switch m.Event {
	case string(Started):
		return "coffer: " + what
	case string(Resolved):
		return "coffer: solved: " + what
	case string(Reminder):
		return "coffer: still " + what
	case string(Alert):
		return "coffer: was this you?"
	}
	return "coffer: a test message"
}

// channel is one way to send messages.
type channel struct {
	name string
	send func(context.Context, *config.Notify, *secretCache, Message) error

	private bool // its messages neither leave this computer nor reach another user
}

// channels returns the channels that are enabled in c.
func channels(c *config.Notify) (all []channel) {
	for _, r := range Receivers {
		if *r.File(c) != "" {
			all = append(all, channel{name: r.Name, send: r.send})
		}
	}
	if c.Mail.Server != "" {
		all = append(all, channel{name: "mail", send: sendMail})
	}
	if c.OnDesktop() {
		all = append(all, channel{name: "desktop", send: sendDesktop, private: ownsDesktop()})
	}
	return all
}

// Channels returns the names of the channels that are on, such as "mail".
func Channels(settings *config.Settings) []string {
	names := []string{}
	for _, ch := range channels(&settings.Notify) {
		names = append(names, ch.name)
	}
	return names
}

// Notifier sends notices and pings in the background, until the context of each call is done.
type Notifier struct {
	log     *zap.Logger
	secrets secretCache

	mu     sync.Mutex
	last   map[string]chan struct{} // by channel; closed when its last message is sent or given up
	pinged map[string]sentPing      // by folder
	unsent []*Unsent                // the oldest first
}

// Unsent is a message that a channel has not accepted yet.
type Unsent struct {
	Channel string  `json:"channel"`
	Message Message `json:"message"`
}

// sentPing is the last ping of a folder.
type sentPing struct {
	file   string
	at     time.Time
	failed bool
	cancel context.CancelFunc // stops its retries
	done   chan struct{}      // closed after its last attempt
}

// New returns a Notifier that logs undeliverable messages to log.
func New(log *zap.Logger) *Notifier {
	return &Notifier{log: log, last: make(map[string]chan struct{}), pinged: make(map[string]sentPing)}
}

// LoadSecrets reads the secret URLs and passwords named in settings, so that messages can still be sent after their files
// have been deleted or encrypted.
func (n *Notifier) LoadSecrets(settings *config.Settings) { n.secrets.load(settings) }

// Notify sends a notice to every channel. Each channel gets the notices in order.
func (n *Notifier) Notify(ctx context.Context, settings *config.Settings, notice Notice) {
	n.mu.Lock()
	defer n.mu.Unlock()

	for _, ch := range channels(&settings.Notify) {
		if notice.Change == News && ch.name != "desktop" {
			continue
		}
		n.enqueue(ctx, settings, ch, message(settings, ch, notice))
	}
}

// Unsent returns the messages that are still pending, including those whose context was canceled. It omits [News],
// which quickly goes stale.
func (n *Notifier) Unsent() (all []Unsent) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, entry := range n.unsent {
		if entry.Message.Event != string(News) {
			all = append(all, *entry)
		}
	}
	return all
}

// Resend queues the messages that [Notifier.Unsent] returned before a restart, each on its original channel. It drops
// those that are older than a week or whose channel has been disabled.
func (n *Notifier) Resend(ctx context.Context, settings *config.Settings, all []Unsent) {
	n.mu.Lock()
	defer n.mu.Unlock()

	on := channels(&settings.Notify)
	for _, entry := range all {
		i := slices.IndexFunc(on, func(ch channel) bool { return ch.name == entry.Channel })
		if i < 0 || time.Since(entry.Message.Time) > resendTTL {
			n.log.Warn("gave up on a notification", zap.String("channel", entry.Channel))
			continue
		}
		n.enqueue(ctx, settings, on[i], entry.Message)
	}
}

// enqueue sends m in the background once the channel's previous message has been delivered or abandoned. The caller
// must hold n.mu.
func (n *Notifier) enqueue(ctx context.Context, settings *config.Settings, ch channel, m Message) {
	entry := &Unsent{Channel: ch.name, Message: m}
	n.unsent = append(n.unsent, entry)
	before := n.last[ch.name]
	done := make(chan struct{})
	n.last[ch.name] = done

	go func() {
		defer close(done)
		if before != nil {
			<-before
		}
		err := retry(ctx, retries, func(ctx context.Context) error { return ch.send(ctx, &settings.Notify, &n.secrets, m) })
		if err != nil && ctx.Err() != nil {
			return // it stays unsent
		}
		if err != nil {
			n.log.Warn("gave up on a notification", zap.String("channel", ch.name), zap.Error(err))
		}

		n.mu.Lock()
		defer n.mu.Unlock()
		n.unsent = slices.DeleteFunc(n.unsent, func(other *Unsent) bool { return other == entry })
	}()
}

// Monitor is a dead man's switch, such as a check at healthchecks.io.
type Monitor struct {
	Folder string // the folder that it watches; empty: the whole machine
	File   string // contains its secret URL; empty: there is no monitor
}

// Ping reports the outcome of a backup to the monitor m in the background. It posts to the monitor's URL, with
// "/fail" appended if the backup failed. It does nothing if the folder's previous ping was identical and is less than
// five minutes old.
func (n *Notifier) Ping(ctx context.Context, m Monitor, failed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	last, pinged := n.pinged[m.Folder]
	repeats := pinged && last.file == m.File && last.failed == failed && time.Since(last.at) < minPingInterval
	if m.File == "" || repeats {
		return
	}

	// Make sure that no retry of the previous ping arrives after this one.
	if pinged {
		last.cancel()
	}
	life, cancel := context.WithTimeout(ctx, pingTTL)
	done := make(chan struct{})
	n.pinged[m.Folder] = sentPing{file: m.File, at: time.Now(), failed: failed, cancel: cancel, done: done}

	suffix := ""
	if failed {
		suffix = "fail"
	}
	go func() {
		defer close(done)
		defer cancel()
		if pinged {
			<-last.done
		}

		ping := func(ctx context.Context) error { return postToFile(ctx, &n.secrets, m.File, payload{suffix: suffix}) }
		err := retry(life, retries, ping)
		if err != nil && !errors.Is(life.Err(), context.Canceled) {
			n.log.Warn("gave up on a ping", zap.String("folder", m.Folder), zap.Error(err))
		}
	}()
}

// retry calls try until it succeeds. It gives up when ctx is done, after the last of delays, or after an error
// of type permanentError.
func retry(ctx context.Context, delays []time.Duration, try func(context.Context) error) error {
	for ; ; delays = delays[1:] {
		one, cancel := context.WithTimeout(ctx, timeout)
		err := try(one)
		cancel()
		if err == nil || len(delays) == 0 || errors.As(err, new(*permanentError)) {
			return err
		}

		if !sleep.For(ctx, delays[0]*3/4+rand.N(delays[0]/2)) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// permanentError marks an error that is not worth retrying.
type permanentError struct{ error }

// Delivery is the outcome of sending a message on one channel.
type Delivery struct {
	Channel string `json:"channel"`         // "ntfy", "gotify", "webhook", "mail" or "desktop"
	Error   string `json:"error,omitempty"` // "": it was accepted
}

// Test sends a test message to every channel, once.
func Test(ctx context.Context, settings *config.Settings) []Delivery {
	return deliver(ctx, settings, Notice{Change: "test"}, nil)
}

// Send is the synchronous form of [Notifier.Notify]. It retries failed deliveries until ctx is done.
func Send(ctx context.Context, settings *config.Settings, notice Notice) []Delivery {
	return deliver(ctx, settings, notice, retries)
}

// deliver sends a notice on all channels concurrently and waits for the results. delays is each channel's retry
// schedule.
func deliver(ctx context.Context, settings *config.Settings, notice Notice, delays []time.Duration) []Delivery {
	on := channels(&settings.Notify)
	all := make([]Delivery, len(on))

	var senders sync.WaitGroup
	for i, ch := range on {
		senders.Go(func() {
			all[i].Channel = ch.name
			m := message(settings, ch, notice)
			send := func(ctx context.Context) error { return ch.send(ctx, &settings.Notify, new(secretCache), m) }
			if err := retry(ctx, delays, send); err != nil {
				all[i].Error = err.Error()
			}
		})
	}
	senders.Wait()
	return all
}
