package web

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"strings"
	"sync"
	"time"

	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine/checkup"
)

// The ages at which the Password page has the hourly check of the vault repeated.
const (
	vaultCheckTTL       = 5 * time.Minute  // while the page stays open
	vaultCheckTTLOnOpen = 10 * time.Second // when the user opens or reloads it, and so wants to know the current state
)

// vaultChecker checks the vault in the background, so that no page has to wait for its servers.
type vaultChecker struct {
	ctx  context.Context
	work sync.WaitGroup

	mu       sync.Mutex
	running  bool
	finished int // the number of checks
}

// start starts a check, unless one is running or the web UI has been closed.
func (c *vaultChecker) start(api service.API) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running || c.ctx.Err() != nil {
		return
	}

	c.running = true
	c.work.Go(func() {
		api.CheckVault(c.ctx)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.running = false
		c.finished++
	})
}

func (c *vaultChecker) state() (running bool, finished int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.running, c.finished
}

// wait returns when no check is running. Cancel c.ctx first.
func (c *vaultChecker) wait() {
	c.state() // a concurrent start has now either added its work, or will see the cancellation
	c.work.Wait()
}

// passwordView is the data of the Password page, and of the password's entry on the overview.
type passwordView struct {
	checkup.Password
	Checking   bool
	Set, Typed time.Time
	SheetWorks bool
	Servers    []serverView
}

func (w *Web) password(st daemon.Status) passwordView {
	// In this order, a check that has just ended cannot leave its old result on display.
	checking, _ := w.vaultChecker.state()
	v := passwordView{Password: w.config.Password(), Checking: checking}

	m := w.config.Machine()
	v.SheetWorks = m.Ring.Profile().Has(keyring.MethodPaper) && sheetWorks(st.Problems)
	v.Set, v.Typed = m.PasswordDates()
	if v.Typed.Before(v.Set) {
		v.Typed = v.Set
	}

	for _, s := range v.Password.Servers() {
		v.Servers = append(v.Servers, newServerView(s))
	}
	if v.State == checkup.NoPassword {
		v.Servers = []serverView{{Label: "You"}, {Label: "A friend"}, {Label: "A friend"}}
	}
	placeServers(v.Servers)
	return v
}

// passwordPage shows whether the password would work, its servers and its card.
func (w *Web) passwordPage(r *http.Request) (page, error) {
	ttl := vaultCheckTTL
	if r.Header.Get("Sec-Fetch-Dest") == "document" {
		ttl = vaultCheckTTLOnOpen
	}

	v := w.password(w.config.Status())
	isOld := v.Outdated || time.Since(v.CheckedAt).Abs() > ttl
	if isOld && !v.Checking && v.HasVault() {
		w.vaultChecker.start(w.config.API)
		v.Checking = true
	}
	return page{Name: "password", Title: "Password", Live: true, Body: v}, nil
}

func (w *Web) checkVault(*http.Request) error {
	w.vaultChecker.start(w.config.API)
	return nil
}

var passwordVerdicts = map[checkup.PasswordState]verdict{
	checkup.NoPassword:        {"empty", "You have no password yet"},
	checkup.PasswordElsewhere: {"waiting", "This computer cannot check your password"},
	checkup.PasswordLocked:    {"problem", "Your password is locked"},
	checkup.CardReplaced:      {"problem", "Your old card no longer works"},
	checkup.PasswordUnchecked: {"waiting", "Your password has not been checked yet"},
	checkup.CheckFailed:       {"problem", "coffer cannot check your password"},
	checkup.VaultUnreachable:  {"waiting", "coffer cannot reach your vault"},
	checkup.TooFewServers:     {"problem", "Your password would not work right now"},
	checkup.CardMissing:       {"problem", "Your password needs its card"},
	checkup.PasswordGuessed:   {"warning", "Someone has tried to guess your password"},
	checkup.PasswordWeakened:  {"waiting", "Your password still works"},
	checkup.PasswordWorks:     {"ok", "Your password works"},
}

// Verdict returns the headline.
func (v passwordView) Verdict() verdict { return passwordVerdicts[v.State] }

// HasVault reports whether this machine knows the vault of a password.
func (v passwordView) HasVault() bool {
	return v.State != checkup.NoPassword && v.State != checkup.PasswordElsewhere
}

// UnderAttack reports whether the headline is about guesses.
func (v passwordView) UnderAttack() bool {
	return v.State == checkup.PasswordGuessed || v.State == checkup.PasswordLocked || v.State == checkup.CardReplaced
}

// Tries returns one mark for each guess, which is true if it is used up. After a lockout, they belong to the old card.
func (v passwordView) Tries() []bool {
	used := make([]bool, v.TriesLeft()+v.Guesses)
	for i := range used {
		used[i] = i >= v.TriesLeft() || v.State == checkup.CardReplaced
	}
	return used
}

// Answers says how many servers have answered the last check.
func (v passwordView) Answers() string {
	all := len(v.Servers)
	switch answered := all - len(v.Silent()); {
	case answered == 0:
		return "No vault server answered"
	case all == 1:
		return "The vault server answered"
	case answered == all:
		return fmt.Sprintf("All %d vault servers answered", all)
	default:
		return fmt.Sprintf("%d of %d vault servers answered", answered, all)
	}
}

// Silent returns the servers that did not answer the last check.
func (v passwordView) Silent() (all []serverView) {
	for _, s := range v.Servers {
		if !s.OfflineSince.IsZero() {
			all = append(all, s)
		}
	}
	return all
}

// Errand says, without a full stop, who should look at the servers that have not answered.
func (v passwordView) Errand() string {
	silent := v.Silent()
	var friends []string
	for _, s := range silent {
		if s.OfFriend {
			friends = append(friends, s.Name)
		}
	}

	switch {
	case len(friends) == 1 && len(silent) == 1:
		return "Ask " + friends[0] + " to check the server"
	case len(friends) > 1 && len(friends) == len(silent):
		return "Ask " + human.And(friends) + " to check their servers"
	case len(silent) == 1:
		return "Have the server checked"
	}
	return "Have the servers checked"
}

// Protection returns the note below the list of servers.
func (v passwordView) Protection() string {
	if len(v.Servers) == 1 {
		return checkup.DescribeProtection(v.Report)
	}
	return "They count wrong guesses, and never see your password or your files."
}

// DiskNames returns the names of the disks that hold a card, or "".
func (v passwordView) DiskNames() string {
	var names []string
	for _, d := range v.Disks {
		names = append(names, d.Target)
	}
	return human.And(names)
}

// serverView is a vault server in the list and in the picture.
type serverView struct {
	checkup.Server
	Title    string // such as "Ben’s server"
	Label    string // in the picture
	OfFriend bool   // it is named after another person

	X, Scale float64 // of its box
	Wire     string  // the SVG path from there to the lock
}

func newServerView(s checkup.Server) serverView {
	switch {
	case s.Mine:
		return serverView{Server: s, Title: "Your server", Label: "You"}
	case strings.ContainsAny(s.Name, ".0123456789"):
		// An organization names its servers after hosts rather than people.
		return serverView{Server: s, Title: s.Name, Label: s.Name}
	}
	return serverView{Server: s, Title: s.Name + "’s server", Label: s.Name, OfFriend: true}
}

// placeServers arranges the servers in a row above the lock in the picture, whose middle is at x = 0.
func placeServers(all []serverView) {
	const lockEdge, radius, letterWidth = 35, 28, 7.2
	step := min(110, math.Floor(312/float64(max(len(all)-1, 1))))
	for i := range all {
		s := &all[i]
		s.X = (float64(i) - float64(len(all)-1)/2) * step
		s.Scale = min(1, step/64)
		s.Label = shorten(s.Label, int(step/letterWidth))

		s.Wire = fmt.Sprintf("M%g 103v20", s.X)
		if gap := math.Abs(s.X) - lockEdge; gap > 0 {
			turn := math.Copysign(min(radius, gap), -s.X)
			s.Wire = fmt.Sprintf("M%g 103v36q0 28 %g 28H%g", s.X, turn, math.Copysign(lockEdge, s.X))
		}
	}
}
