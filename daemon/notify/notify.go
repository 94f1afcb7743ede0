// Package notify tells people about problems of the backups, by webhook, by mail and on the desktop. It
// also sends pings to a service that raises an alarm if they stop (a dead man's switch).
//
// Messages contain no names, unless the setting details is on. Addresses and passwords are read from files at
// each use, and appear in no log or error.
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

	"coffer/daemon"
	"coffer/internal/calendar"
	"coffer/internal/config"
)

const (
	queued  = 32               // number of messages that wait for one channel
	timeout = 30 * time.Second // for one attempt
)

// retries are the delays before a message is sent again, varied by up to a quarter. If it cannot be sent after the last
// delay, it is dropped.
var retries = []time.Duration{5 * time.Second, time.Minute, 10 * time.Minute, time.Hour, 6 * time.Hour}

// Message is a message in any channel. In JSON, it is the body of the webhook.
type Message struct {
	Event    string           `json:"event"` // "problem", "solved", "reminder" or "test"
	Time     time.Time        `json:"time"`
	Text     string           `json:"text"` // the whole message for people; chat programs show this field
	Host     string           `json:"host,omitempty"`
	Problems []daemon.Problem `json:"problems"`
}

// message converts a notice. Without the setting details, the message contains no names.
func message(u *config.User, n daemon.Notice) Message {
	m := Message{Event: string(n.Change), Time: time.Now().UTC(), Problems: []daemon.Problem{}}
	if n.Change == daemon.News {
		m.Text = n.Text // it stays on this desktop, so it may contain names
		return m
	}
	var lines []string
	for _, p := range n.Problems {
		if !u.Notify.Details {
			p = daemon.Problem{Kind: p.Kind, Since: p.Since, Text: p.General, General: p.General, Minor: p.Minor}
		}
		line := "- " + p.Text + " (since " + p.Since.In(calendar.Zone()).Format("2006-01-02 15:04") + ")"
		if p.Hint != "" && n.Change != daemon.Solved {
			line += "\n  what helps: " + p.Hint
		}
		lines = append(lines, line)
		m.Problems = append(m.Problems, p)
	}
	if n.Change != daemon.Solved && len(n.Problems) > 0 {
		lines = append(lines, `"coffer status" on that machine says more.`)
	}
	first := m.subject()
	if u.Notify.Details {
		m.Host = u.Host
		first += " on " + u.Host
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
	case string(daemon.Began):
		return "coffer: " + what
	case string(daemon.Solved):
		return "coffer: solved: " + what
	case string(daemon.Reminder):
		return "coffer: still " + what
	}
	return "coffer: a test message"
}

// channel is one way to send messages.
type channel struct {
	name  string
	on    func(*config.Notify) bool
	send  func(context.Context, *config.Notify, Message) error
	queue chan Message
}

// Notifier sends notices to all channels that the settings turn on.
type Notifier struct {
	log      *zap.Logger
	channels []channel

	mu       sync.Mutex
	u        *config.User
	replaced chan struct{} // closed when u is replaced
}

// New returns a Notifier. It sends nothing before Run.
func New(u *config.User, log *zap.Logger) *Notifier {
	return &Notifier{log: log, u: u, replaced: make(chan struct{}), channels: []channel{
		{"webhook", func(c *config.Notify) bool { return c.Webhook.URLFile != "" }, sendWebhook, make(chan Message, queued)},
		{"mail", func(c *config.Notify) bool { return c.Mail.Server != "" }, sendMail, make(chan Message, queued)},
		{"desktop", (*config.Notify).OnDesktop, sendDesktop, make(chan Message, queued)},
	}}
}

// Reload replaces the settings. Messages that could not be sent are tried again.
func (n *Notifier) Reload(u *config.User) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.u = u
	close(n.replaced)
	n.replaced = make(chan struct{})
}

// settings returns the current settings, and a channel that is closed when they are replaced.
func (n *Notifier) settings() (*config.User, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.u, n.replaced
}

// on returns the channels that the settings turn on.
func (n *Notifier) on(u *config.User) (all []channel) {
	for _, ch := range n.channels {
		if ch.on(&u.Notify) {
			all = append(all, ch)
		}
	}
	return all
}

// Channels returns the names of the channels that are on, such as "mail".
func (n *Notifier) Channels() (names []string) {
	names = []string{}
	u, _ := n.settings()
	for _, ch := range n.on(u) {
		names = append(names, ch.name)
	}
	return names
}

// Tell queues a notice for every channel, and returns at once. If a queue is full, it drops the oldest
// notice.
func (n *Notifier) Tell(notice daemon.Notice) {
	u, _ := n.settings()
	m := message(u, notice)
	for _, ch := range n.on(u) {
		if notice.Change == daemon.News && ch.name != "desktop" {
			continue
		}
		for queued := false; !queued; {
			select {
			case ch.queue <- m:
				queued = true
			default:
				select {
				case <-ch.queue:
				default:
				}
			}
		}
	}
}

// Run sends queued notices, and pings for the events of the service, until ctx is done.
func (n *Notifier) Run(ctx context.Context, events <-chan daemon.Event) error {
	var all sync.WaitGroup
	defer all.Wait()
	for _, ch := range n.channels {
		all.Go(func() { n.serve(ctx, ch) })
	}
	n.ping(ctx, events)
	return nil
}

// serve sends the messages of one channel until ctx is done.
func (n *Notifier) serve(ctx context.Context, ch channel) {
	for {
		select {
		case <-ctx.Done():
			return
		case m := <-ch.queue:
			if err := n.persist(ctx, func() error { return n.attempt(ctx, ch, m) }); err != nil && ctx.Err() == nil {
				n.log.Warn("notification given up", zap.String("channel", ch.name), zap.Error(err))
			}
		}
	}
}

// attempt sends a message once, unless the channel was turned off meanwhile.
func (n *Notifier) attempt(ctx context.Context, ch channel, m Message) error {
	u, _ := n.settings()
	if !ch.on(&u.Notify) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return ch.send(ctx, &u.Notify, m)
}

// persist calls try until it succeeds. It gives up when ctx is done, after the last of retries, or after an error of
// type refused. It begins again when the settings are replaced, because this may solve the problem.
func (n *Notifier) persist(ctx context.Context, try func() error) error {
	for i := 0; ; i++ {
		_, replaced := n.settings()
		err := try()
		var final *refused
		if err == nil || i == len(retries) || errors.As(err, &final) {
			return err
		}
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-replaced:
			i = -1
		case <-time.After(retries[i]*3/4 + rand.N(retries[i]/2)):
		}
	}
}

// refused is an error that another attempt would not solve.
type refused struct{ error }

// Test sends one test message to every channel and returns the results.
func (n *Notifier) Test(ctx context.Context) []daemon.Delivery {
	return n.deliver(daemon.Notice{Change: "test"}, func(ch channel, m Message) error { return n.attempt(ctx, ch, m) })
}

// Send sends a notice to every channel, without Run. It repeats failed attempts until ctx is done.
func (n *Notifier) Send(ctx context.Context, notice daemon.Notice) []daemon.Delivery {
	return n.deliver(notice, func(ch channel, m Message) error {
		return n.persist(ctx, func() error { return n.attempt(ctx, ch, m) })
	})
}

func (n *Notifier) deliver(notice daemon.Notice, send func(channel, Message) error) []daemon.Delivery {
	u, _ := n.settings()
	m, channels := message(u, notice), n.on(u)
	all := make([]daemon.Delivery, len(channels))
	var some sync.WaitGroup
	for i, ch := range channels {
		some.Go(func() {
			all[i].Channel = ch.name
			if err := send(ch, m); err != nil {
				all[i].Error = err.Error()
			}
		})
	}
	some.Wait()
	return all
}
