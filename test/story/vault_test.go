//go:build linux

package story

// This file contains the verbs of passwords, cards and the vault, and their oracles:
//
//   - The current password and card open the backups, unless the card has had ten wrong tries.
//   - No other password or card opens anything.
//   - The vault counts exactly the wrong tries that have reached it, and answers ten of them at most.
//   - The status names wrong tries and outages, and is not ✓ for long if the tries are used up.

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/internal/env"
	"coffer/internal/problem"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
	"coffer/vault/vaulttest"
)

// vaultVerbs are like verbs, but only some stories use them, because they need a server.
var vaultVerbs = map[string]func(w *world, n int){
	"password": func(w *world, _ int) { w.setPassword() },
	"rekey":    (*world).replaceKeyAndPassword,
	"newcard":  func(w *world, _ int) { w.getCard("--new-card") },
	"reprint":  func(w *world, _ int) { w.getCard("--card") },
	"try":      (*world).tryPassword,
	"guess":    (*world).guess,
	"revoked":  (*world).useRevoked,
	"outage":   (*world).toggleVault,
	"unlock":   (*world).unlock,
	"watch":    (*world).watchVault,
}

// verbNamed returns a verb of any table, or nil.
func verbNamed(name string) func(w *world, n int) {
	if verb := verbs[name]; verb != nil {
		return verb
	}
	if verb := sheetVerbs[name]; verb != nil {
		return verb
	}
	if verb := sharingVerbs[name]; verb != nil {
		return verb
	}
	if verb := adviceVerbs[name]; verb != nil {
		return verb
	}
	if name == fillVerb {
		return (*world).fillDisk
	}
	if name == newerVerb {
		return (*world).useNewerRelease
	}
	return vaultVerbs[name]
}

// withVault adds verbs of the vault to one story of ten. It has its own random numbers, so that the other steps of a
// seed do not depend on these verbs.
func withVault(seed uint64, s story) story {
	random := rand.New(rand.NewPCG(seed, 1))
	if random.IntN(10) != 0 && !*vaultFlag {
		return s
	}

	first := random.IntN(len(s)/3 + 1)
	s = slices.Insert(s, first, step{verb: "password"})

	// A server accepts 25 changes of a password in a day, and a verb makes up to three.
	chosen := append(slices.Sorted(maps.Keys(vaultVerbs)), "guess", "guess", "unlock", "unlock")
	for range 3 + random.IntN(5) {
		added := step{verb: chosen[random.IntN(len(chosen))], n: random.IntN(10)}
		s = slices.Insert(s, first+1+random.IntN(len(s)-first), added)
	}
	return s
}

// The server.

// storyServer is the user's own server, which is a vault of one. It runs outside the bubbles, because its Raft would
// tick through months of fake time. The fake clock stands still while a request waits for the real socket, so no time
// limit of the client can expire on a busy machine.
type storyServer struct {
	testing.TB // for package testvault, but with a folder and with cleanups that end with the story

	dir      string
	cleanups []func()
	vault    *testvault.Vault
	server   *testvault.Server
	calls    chan func()
	returned chan struct{}

	mu    sync.Mutex
	last  time.Time     // on the server's clock
	ahead time.Duration // of the user's clock
}

var _ vaulttest.Env = (*storyServer)(nil)

// startServer starts a server if the story needs one. The caller must not be in a bubble.
func (w *world) startServer(t *testing.T, s story) (stop func()) {
	if !slices.ContainsFunc(s, func(s step) bool { return vaultVerbs[s.verb] != nil }) {
		return func() {}
	}

	usualCost, usualMemory := client.Argon2Cost, protocol.CardMemory
	client.Argon2Cost = ppss.Argon2Params{Time: 1, Memory: 64, Threads: 1}
	protocol.CardMemory = 64

	h := &storyServer{TB: t, dir: w.path("server"), calls: make(chan func()), returned: make(chan struct{})}
	if err := os.MkdirAll(h.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	h.vault = testvault.New(h, 0)
	h.server = h.vault.NewServer()

	// On a busy machine, the server would otherwise give up on its log, which changes the order of events.
	h.server.OrderTime = time.Hour
	h.server.Start()

	go func() {
		for call := range h.calls {
			call()
			h.returned <- struct{}{}
		}
	}()
	w.vault = vaultModel{server: h, joined: make(map[*pc]bool)}
	env.Set(struct {
		*simulation
		vaulttest.Env
	}{w.sim, h})

	return func() {
		close(h.calls)
		for _, cleanup := range slices.Backward(h.cleanups) {
			cleanup()
		}
		client.Argon2Cost = usualCost
		protocol.CardMemory = usualMemory
	}
}

func (s *storyServer) TempDir() string { return s.dir }

func (s *storyServer) Cleanup(cleanup func()) { s.cleanups = append(s.cleanups, cleanup) }

// outside runs call outside the bubble, and waits for it.
func (s *storyServer) outside(call func()) {
	s.calls <- call
	<-s.returned
}

// setClock gives the server the time of the story. If the user's clock has gone back, it is the wrong one.
func (s *storyServer) setClock() {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now().Round(0)
	if !s.last.IsZero() {
		s.ahead = max(s.ahead, s.last.Sub(now))
	}
	s.last = now.Add(s.ahead)
	s.vault.SetTime(s.last)
}

func (s *storyServer) DialServer(ctx context.Context, host string, config *tls.Config) (net.Conn, error) {
	s.setClock()
	socket, err := net.Dial("tcp", host)
	if err != nil {
		return nil, err
	}

	conn := tls.Client(withoutDeadline{socket}, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	return conn, nil
}

// withoutDeadline is a socket that ignores the deadline of [tls.Conn.Close], which is a time of the fake clock.
type withoutDeadline struct{ net.Conn }

func (withoutDeadline) SetWriteDeadline(time.Time) error { return nil }

// The model.

// allowedTries is the number of wrong tries that the documents allow for a card.
const allowedTries = 10

// checkedWithin is the time in which a running service asks the vault.
const checkedWithin = time.Hour + 2*time.Minute

// vaultModel is what the story knows about the user's last password.
type vaultModel struct {
	server *storyServer
	down   bool

	password string // "": the user has never set one
	card     string
	keyCount int // the number of paper keys when it was set
	tries    int // wrong ones with this card, since they were last cleared

	oldPasswords []string
	oldCards     []string // of the same key

	joined map[*pc]bool // the machines that use the vault

	// keyFlags are the flags with which the user opens the backups on a new machine; nil: they take the paper key.
	keyFlags []string
}

func (v *vaultModel) triesExhausted() bool { return v.tries >= allowedTries }

// recordCard records a card that coffer has shown. A new card has all tries.
func (v *vaultModel) recordCard(card string) {
	if card == v.card {
		return
	}
	if v.card != "" {
		v.oldCards = append(v.oldCards, v.card)
	}
	v.card = card
	v.tries = 0
}

// hasPassword reports whether the password belongs to the newest key.
func (w *world) hasPassword() bool {
	return w.vault.password != "" && w.vault.keyCount == len(w.paperKeys)
}

// managesPassword reports whether the user's machine looks after the password.
func (w *world) managesPassword() bool { return w.hasPassword() && w.vault.joined[w.pc] }

// secretFile returns a new file with a password, a card or a line.
func (w *world) secretFile(text string) string {
	file := filepath.Join(w.newFolder("secret"), "text")
	w.must(os.WriteFile(file, []byte(text), 0o600))
	return file
}

// newPassword returns a strong password that nobody has used before.
func (w *world) newPassword() string {
	w.sequence++
	return fmt.Sprint("violet-umbrella-acorn-cactus-kettle-", w.sequence)
}

// cardIn returns the card in the JSON result of a command, or "".
func (w *world) cardIn(r commandResult) string {
	var result struct{ Card string }
	w.decode(r, &result)
	return result.Card
}

// The verbs of the user's machine.

// runWithPassword types a command that sets a password. A machine without a vault also gets a line from the server.
func (w *world) runWithPassword(password string, args ...string) commandResult {
	v := &w.vault
	args = append(args, "--json", "--password-file", w.secretFile(password))
	if !v.joined[w.pc] {
		v.server.setClock()
		args = append(args, "--vault", w.secretFile(v.server.server.Pairing().String()))
	}

	r := w.coffer(args...)
	if v.down && r.status == cli.ExitOK {
		w.failf(r.name+" succeeds although the vault is unreachable", "%s", r)
	}
	return r
}

// recordPassword records that a command has set a password.
func (w *world) recordPassword(password string, r commandResult) {
	v := &w.vault
	card := w.cardIn(r)
	if card == "" || (card == v.card && v.triesExhausted()) {
		w.failf("a new password has no card that works", "%s", r)
	}

	// The card of an older key still opens the older backups.
	if !w.hasPassword() {
		v.card = ""
		v.oldCards = nil
	}
	if v.password != "" {
		v.oldPasswords = append(v.oldPasswords, v.password)
	}
	v.password = password
	v.keyCount = len(w.paperKeys)
	v.joined[w.pc] = true
	w.pc.card = card
	v.recordCard(card)
	v.tries = 0
}

// setPassword sets or changes the password. The user need not know the old one, and neither does their machine.
func (w *world) setPassword() {
	if w.pc.hasOldKey {
		return
	}

	password := w.newPassword()
	r := w.runWithPassword(password, "password")
	w.requireCause(r, w.vault.down)
	if r.status == cli.ExitOK {
		w.recordPassword(password, r)
	}
}

// replaceKeyAndPassword makes a new key with a paper and a password.
func (w *world) replaceKeyAndPassword(int) {
	if w.pc.hasOldKey {
		return
	}

	password := w.newPassword()
	paper := filepath.Join(w.newFolder("paper"), "key")
	r := w.runWithPassword(password, "key", "replace", "--paper-key", paper)
	if w.vault.down {
		return
	}
	w.checkKeyReplacement(r)
	w.paperKeys = append(w.paperKeys, paper)
	w.pc.paperKey = paper
	w.recordPassword(password, r)
}

// getCard prints the card, or with the flag --new-card, replaces it.
func (w *world) getCard(flag string) {
	if !w.managesPassword() {
		return
	}

	v := &w.vault
	r := w.coffer("password", flag, "--json")
	w.requireCause(r, v.down || (flag == "--card" && v.triesExhausted()))
	if r.status != cli.ExitOK {
		return
	}

	// During an outage, this machine cannot know that a recovery on another one has replaced the card.
	card := w.cardIn(r)
	lastShownHere := slices.Index(v.oldCards, w.pc.card)
	replacedElsewhere := lastShownHere >= 0 && slices.Contains(v.oldCards[lastShownHere:], card)
	if flag == "--card" && v.down && replacedElsewhere {
		w.pc.card = card
		return
	}

	// After ten tries, the service may have replaced the card.
	switch renew := flag == "--new-card"; {
	case renew && (card == v.card || v.down):
		w.failf("--new-card succeeds, but the old card stays", "%s", r)
	case card == v.card && v.triesExhausted() && !v.down:
		w.failf("coffer shows a card without tries", "%s", r)
	case !renew && card != v.card && !v.triesExhausted():
		w.failf("the card has changed without a cause", "%s, not %s", card, v.card)
	}
	v.recordCard(card)
	w.pc.card = card
}

// tryPassword lets the user test their memory. With an odd digit, they are wrong, which costs no try on their own machine.
func (w *world) tryPassword(n int) {
	// During an outage, the right password clears the tries at a later time that the story does not know.
	v := &w.vault
	right := n%2 == 0
	if !w.managesPassword() || (right && v.down) {
		return
	}

	if !right {
		r := w.coffer("password", "--try", "--password-file", w.secretFile(w.newPassword()))
		if r.status != cli.ExitWrongKey {
			w.failf(fmt.Sprintf("--try with a wrong password exits with %d", r.status), "%s", r)
		}
		return
	}

	// The password opens nothing after ten tries, or if this machine knows of no copy of a card that another one has made.
	r := w.coffer("password", "--try", "--password-file", w.secretFile(v.password))
	hasCause := v.triesExhausted() || (r.status == cli.ExitFailed && w.pc.card != v.card)
	isExplained := hasCause && strings.Contains(r.String(), "would not open your backups")
	if r.status != cli.ExitOK && !isExplained {
		w.failf(fmt.Sprintf("--try with the right password exits with %d", r.status), "after %d tries: %s", v.tries, r)
	}
	if !v.triesExhausted() {
		v.tries = 0
	}
}

// toggleVault switches the server off, or on again. With an odd digit, a server that runs only restarts.
func (w *world) toggleVault(n int) {
	v := &w.vault
	if v.down {
		v.server.outside(v.server.server.Start)
		v.down = false
		return
	}

	v.server.outside(v.server.server.Stop)
	v.down = true
	if n%2 == 1 {
		w.toggleVault(0)
	}
}

// watchVault lets the service ask the vault, and checks the status. An outage lasts two days then.
func (w *world) watchVault(n int) {
	if !w.managesPassword() {
		return
	}

	// A service asks a minute after its start.
	v := &w.vault
	if v.down {
		w.stopService()
		w.startService()
		w.sleep(2 * time.Minute)
		w.stopService()
		w.sleep(48 * time.Hour)
	}
	if n%3 == 0 {
		w.wait(checkedWithin, false)
	} else {
		w.stopService()
		w.wait(17*time.Minute, false)
	}

	st := w.readStatus()
	warns := slices.ContainsFunc(st.Problems, func(p problem.Problem) bool {
		// The user may have seen the new card, but not confirmed it.
		return p.Kind == "vault" || (p.Kind == "sheet" && v.triesExhausted())
	})
	if !warns && (v.down || v.tries > 0) {
		w.failf("status hides an outage of the vault, or wrong tries", "%s", w.coffer("status"))
	}

	// The user has a paper key, so an outage is only a warning.
	if st.Headline.Symbol() != "✓" || v.down {
		return
	}

	w.getCard("--card")
	if v.triesExhausted() {
		w.failf("status shows ✓, but the password does not work", "%s", w.coffer("status"))
	}
	w.unlock(0)
}

// The verbs of other machines.

// triesLeft matches the answer to a wrong password.
var triesLeft = regexp.MustCompile(`(?i)wrong password\. (\S+)`)

// tryWrongCredentials tries a card and a password that must open nothing, on a new machine.
func (w *world) tryWrongCredentials(card, password string) {
	p := w.newPC()
	w.switchTo(p)
	r := w.coffer("recover", "--json", "--yes", "--card", w.secretFile(card), "--password-file", w.secretFile(password))
	w.checkRefusal(r, card)
	if len(w.readFiles(p.home, docs, pics)) > 0 || w.isSetUp(p) {
		w.failf("a refused recovery leaves files or settings", "%s", r)
	}
	w.switchTo(w.pc)
}

func (w *world) isSetUp(p *pc) bool {
	_, err := os.Stat(p.settingsFile())
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	w.must(err)
	return true
}

// checkRefusal checks a command whose card and password must open nothing, and counts its try.
func (w *world) checkRefusal(r commandResult, card string) {
	v := &w.vault
	allowed := []int{cli.ExitWrongKey, cli.ExitKeyDestroyed}
	if v.down {
		allowed = []int{cli.ExitVaultOffline}
	}
	if !slices.Contains(allowed, r.status) {
		w.failf(fmt.Sprintf("a password that must not work exits with %d", r.status), "%s", r)
	}

	answer := triesLeft.FindStringSubmatch(r.String())
	if v.down || v.triesExhausted() || card != v.card {
		if answer != nil {
			w.failf("the vault answers a guess that it must refuse", "after %d tries: %s", v.tries, r)
		}
		return
	}

	// The service deletes the password of a replaced key once no recovery needs it.
	if answer == nil && !w.hasPassword() {
		return
	}

	v.tries++
	if answer == nil || answer[1] != strconv.Itoa(allowedTries-v.tries) || v.triesExhausted() != (r.status == cli.ExitKeyDestroyed) {
		w.failf("the vault has another count of tries than the story", "try %d: %s", v.tries, r)
	}
}

// guess lets an attacker with the card, or the forgetful user, try wrong passwords. After the tenth, the right one is late.
func (w *world) guess(n int) {
	v := &w.vault
	if v.password == "" {
		return
	}

	for range pick(n, 1, 2, 3, 5, 8, 9, 9, 10, 10, 12) {
		w.tryWrongCredentials(v.card, w.newPassword())
	}
	if v.triesExhausted() {
		w.tryWrongCredentials(v.card, v.password)
	}
}

// useRevoked tries the current card with an old password. With an odd digit, it tries an old card with the current
// password. It takes the other variant if only that is possible.
func (w *world) useRevoked(n int) {
	v := &w.vault
	switch {
	case len(v.oldCards) > 0 && (n%2 == 1 || len(v.oldPasswords) == 0):
		w.tryWrongCredentials(pick(n/2, v.oldCards...), v.password)
	case len(v.oldPasswords) > 0:
		w.tryWrongCredentials(v.card, pick(n/2, v.oldPasswords...))
	}
}

// unlock is one of the verbs drill, lose, visit and theft, with card and password instead of the paper key. With the
// digits 4 and 9, it is a drill with the card on the disks.
func (w *world) unlock(n int) {
	if !w.hasPassword() {
		return
	}

	v := &w.vault
	onDisks := n%5 == 4 && w.managesPassword() && !v.down && !w.anyDrive((*drive).isFailing) && !w.lacksBackup()
	if onDisks {
		w.getCard("--card")
		onDisks = !v.triesExhausted()
	}

	v.keyFlags = []string{"--password-file", w.secretFile(v.password)}
	if !onDisks {
		v.keyFlags = append(v.keyFlags, "--card", w.secretFile(v.card))
	}
	verbs[pick(n, "drill", "lose", "visit", "theft", "drill")](w, n/5)
	v.keyFlags = nil
}

// onNewPCWithPassword is like onNewPC, if the user wants to use their password. If p is nil, they need the paper key.
func (w *world) onNewPCWithPassword(args []string) (p *pc, r commandResult) {
	v := &w.vault
	if v.keyFlags == nil {
		return nil, r
	}

	p = w.newPC()
	w.switchTo(p)
	r = w.coffer(slices.Concat(args, v.keyFlags)...)
	v.keyFlags = nil
	if v.down || v.triesExhausted() {
		w.checkRefusal(r, v.card)
		return nil, r
	}
	if r.status == cli.ExitVaultOffline || r.status == cli.ExitKeyDestroyed || triesLeft.MatchString(r.String()) {
		w.failf("the vault refuses the right password", "after %d tries: %s", v.tries, r)
	}

	// A recovery replaces a card with which another machine has made tries.
	if card := w.cardIn(r); card != "" {
		if v.tries == 0 {
			w.failf("the card has changed without a cause", "%s", r)
		}
		v.recordCard(card)
	}
	v.tries = 0
	v.joined[p] = true
	p.card = v.card

	// The disks that are plugged in may have only other keys. Then the newest paper key must fail, too.
	if r.status != cli.ExitWrongKey && r.status != cli.ExitNoBackups {
		return p, r
	}
	withPaper, again := w.onNewPC(args...)
	if !withPaper.hasOldKey && again.status != cli.ExitWrongKey && again.status != cli.ExitNoBackups {
		w.failf("the paper key opens the backups, but the password does not", "%s", r)
	}
	return withPaper, again
}

// endVault switches the server on. Then the password must work, at the latest with a new card.
func (w *world) endVault() {
	if w.vault.down {
		w.toggleVault(0)
	}
	if w.vault.triesExhausted() {
		w.getCard("--new-card")
	}
	w.unlock(0)
}
