package appbackup

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup/tree"
)

// verb is a kind of step. If it concerns a phone, the lowest bit of the variant chooses the phone.
type verb struct {
	name   string
	weight int
	do     func(w *storyWorld, variant int)
}

var verbs = []verb{
	{"chat", 10, (*storyWorld).chat},
	{"restore", 6, (*storyWorld).restore},
	{"lose", 1, (*storyWorld).replacePhone},
	{"begin", 1, (*storyWorld).startOver},
	{"kill", 3, func(w *storyWorld, variant int) { w.next = interruption{at: 1 + 2*variant, kill: true} }},
	{"outage", 1, func(w *storyWorld, variant int) { w.next = interruption{at: 1 + 2*variant} }},
	{"late", 2, (*storyWorld).setListingLag},
	{"rollback", 2, (*storyWorld).rollback},
	{"account", 2, (*storyWorld).switchAccount},
	{"drive", 1, (*storyWorld).switchDrive},
	{"wait", 5, (*storyWorld).wait},
	{"later", 2, func(w *storyWorld, variant int) { w.postponeFiles = variant < 8 }},
	{"fetch", 2, (*storyWorld).fetch},
	{"password", 3, (*storyWorld).changePassword},
	{"passkey", 3, (*storyWorld).changePasskey},
	{"guess", 2, (*storyWorld).guess},
	{"server", 1, (*storyWorld).switchServer},
	{"fill", 3, (*storyWorld).fill},
	{"video", 2, (*storyWorld).video},
	{"tidy", 2, (*storyWorld).deleteVideos},
	{"tasks", 2, (*storyWorld).shortTasks},
	{"short", 3, (*storyWorld).shortListing},
	{"dead", 2, (*storyWorld).deadConnection},
	{"pause", 1, (*storyWorld).pause},
	{"google", 0, (*storyWorld).useGoogle}, // every other random story starts with it
}

// storyWorld has one user with two phones. Each story begins with a backup of phone 0.
type storyWorld struct {
	oracleState

	t       *testing.T
	verbose bool

	drive, wrongDrive     *cloud
	account, wrongAccount *userAccount
	phones                [2]*storyPhone
	key                   string
	postponeFiles         bool // for all later restores
	google                bool // phones reach the drives through the adapter for Google Drive

	states      []*cloud     // of the drive, before each call of this backup
	next        interruption // of the next Run or Restore
	interrupted bool         // the last call has reached its interruption
}

type storyPhone struct {
	*phone
	drive *cloud // to which the phone is signed in
	term  int    // see record.terms; 0 before the phone is on

	pending map[string]string // the files of the restored backup, until RestoreFiles has succeeded
}

type interruption struct {
	at   int // number of the request; 0: none
	kill bool
}

// otherUsersEntry is the card of another user, whose account is the wrong one.
// Its fields are sorted, as in each manifest that a phone writes.
const otherUsersEntry = `{"card":"the stranger's card","claim":"00000001-0123456789abcdef",` +
	`"repository":"0123456789abcdef0123456789abcdef"}`

func newStoryWorld(t *testing.T, server *appServer, verbose bool) *storyWorld {
	w := &storyWorld{t: t, verbose: verbose, drive: newCloud(), wrongDrive: newCloud(), account: &userAccount{appServer: server}}
	w.wrongAccount = &userAccount{appServer: server, manifest: `{"coffer":1,"backups":[` + otherUsersEntry + `]}`}
	w.switchServer(9)
	w.replacePhone(0)
	w.replacePhone(1)
	w.startOver(0)
	return w
}

func (w *storyWorld) log(format string, args ...any) {
	if w.verbose {
		w.t.Logf(time.Now().Format("Jan 2 15:04 ")+format, args...)
	}
}

func (w *storyWorld) replacePhone(variant int) {
	w.phones[variant%2] = &storyPhone{phone: newPhone(w.t, w.drive, w.account)}
	w.connect(w.phones[variant%2], w.drive)
}

func (w *storyWorld) connect(p *storyPhone, drive *cloud) {
	p.drive = drive
	if !w.google {
		p.switchTo(drive)
		return
	}

	g := newFakeGoogle(drive)
	g.pageSize = 20
	g.cutAfter = 3 << 20
	p.switchTo(g.drive())
}

func (w *storyWorld) useGoogle(int) {
	w.google = true
	for _, p := range w.phones {
		w.connect(p, p.drive)
	}
}

// fill lets other apps fill the drive. The last variants make room again.
func (w *storyWorld) fill(variant int) {
	rooms := []int64{0, 0, 0, 3000, 20_000, 1 << 20, 1 << 20, 5 << 20, 1 << 40, 1 << 40}
	w.drive.setFreeSpace(rooms[variant])
	w.filled = w.filled || variant < 8
}

// video adds a file that is too large for the first round of a backup, and makes a backup.
func (w *storyWorld) video(variant int) {
	if p := w.phones[variant%2]; p.status().State == On {
		p.addFile(fmt.Sprintf("videos/%d-%d.mp4", w.firstTerm, len(w.exports)), randomText(firstRoundBytes+1))
		w.chat(6 + variant%2)
	}
}

// deleteVideos deletes all videos, and tries to back up to a full drive for three nights. Unless another phone's
// backups need the videos, their space must then be free.
func (w *storyWorld) deleteVideos(variant int) {
	p := w.phones[variant%2]
	if p.status().State != On {
		return
	}
	for name := range p.files() {
		if strings.HasPrefix(name, "videos/") {
			w.deleteFile(p, name)
		}
	}

	full := true
	hadReserve := w.reserved() > 0
	for range 3 {
		time.Sleep(day)
		w.fill(0)
		full = codeOfResult(w.backUp(p, randomText(300_000))) == ErrFull && full
	}

	const withoutVideos = 2 << 20
	onlyPhone := p.term == w.firstTerm && p.term == w.terms && !w.rolledBack
	if size := w.drive.size() - w.reserved(); full && onlyPhone && hadReserve && size > withoutVideos {
		violate("deleting frees nothing", "the backup still has %d bytes", size)
	}
}

func (w *storyWorld) reserved() (bytes int64) {
	for _, o := range w.drive.named(reserveFolder) {
		bytes += o.Size
	}
	return bytes
}

// nextTask returns the step that a phone has to take next: a restore, a download or a backup.
func (w *storyWorld) nextTask(p *storyPhone) func(variant int) {
	switch status := p.status(); {
	case status.FilesPending:
		return w.fetch
	case status.State == On:
		return w.chat
	}
	return w.restore
}

// shortListing leaves some objects out of one night's listings. That backup and the next may fail, but the oracles
// accept no lasting harm.
func (w *storyWorld) shortListing(variant int) {
	p := w.phones[variant%2]
	if p.status().State != On {
		return
	}
	w.clearFaults()
	w.shortListed = true

	packs := w.drive.named("packs/")
	choices := [][]cloudObject{
		packs, packs[:len(packs)/2], w.drive.named("index/"), w.drive.named("snapshots/"), w.drive.named("tombstones/"),
	}
	for _, omitted := range [][]cloudObject{choices[variant/2], nil} {
		time.Sleep(day)
		w.drive.omit(omitted...)
		_ = w.backUp(p, "")
	}

	w.shortListed = false
	time.Sleep(day)
	_ = w.backUp(p, "")
}

// deadConnection changes a phone's network during its next task, which is no excuse for an error.
func (w *storyWorld) deadConnection(variant int) {
	p := w.phones[variant%2]
	drive, network := newFakeGoogle(p.drive).driveOverNetwork(1 + variant)
	defer network.server.Close()
	p.switchTo(drive)
	defer w.connect(p, p.drive)

	w.next = interruption{}
	start := time.Now()
	w.nextTask(p)(variant % 2)
	if took := time.Since(start); took > 2*time.Minute {
		violate("a dead connection uses up the task", "it took %v", took)
	}
}

// pause turns the owner's backup off and on again, which must change nothing.
func (w *storyWorld) pause(variant int) {
	p := w.phones[variant%2]
	isOwner := p.status().State == On && p.term == w.terms && !w.rolledBack && !w.wrongTerm
	signedIn := p.drive == w.drive && p.config.Account == w.account

	// Unlocking with the key would make the phone forget the password.
	if !isOwner || !signedIn || w.password != "" {
		return
	}
	w.expectSuccess("TurnOff", p.TurnOff(w.t.Context()))
	w.expectSuccess("Unlock", p.UnlockWithKey(w.t.Context(), w.key))
	w.expectSuccess("Resume", p.Resume(w.t.Context()))
}

// shortTasks continues a phone's restore, download or backup in background tasks, which the system kills after more
// and more requests.
func (w *storyWorld) shortTasks(variant int) {
	step := w.nextTask(w.phones[variant%2])
	for requests := 6 + variant; ; requests += requests / 2 {
		w.interrupted = false
		w.next = interruption{at: requests, kill: true}
		step(variant % 2)
		if !w.interrupted {
			return
		}
	}
}

// startOver deletes the backup, and turns a new one on. The user does this with care, while the drive is quiet.
func (w *storyWorld) startOver(variant int) {
	w.clearFaults()
	w.replacePhone(variant)
	p := w.phones[variant%2]
	if w.key != "" {
		w.expectSuccess("Delete", p.Delete(w.t.Context(), p.find().ID))
	}
	if left := w.drive.named("repo/"); len(left) > 0 {
		violate("not deleted", "%s is left", left[0].Name)
	}

	w.key = p.turnOn()
	w.states = nil
	w.oracleState = oracleState{terms: w.terms + 1, firstTerm: w.terms + 1, exports: make(map[string]*export)}
	w.owner = w.terms
	p.term = w.terms
	w.chat(variant % 2)
}

// clearFaults ends all faults, and waits until the drive lists everything.
func (w *storyWorld) clearFaults() {
	w.next = interruption{}
	w.drive.listingLag = nil
	w.fill(9)
	time.Sleep(time.Hour)
}

func (w *storyWorld) setListingLag(variant int) {
	parts := [][]string{nil, nil, {"snapshots/"}, {"packs/"}, {"index/"}, {"phones/"}, {"phones/", "snapshots/"},
		{"tombstones/"}, {"packs/", "phones/"}}
	if variant >= len(parts) {
		w.drive.listingLag = nil
		return
	}
	w.drive.listingLag = lagBy(55*time.Minute, parts[variant]...)
}

func (w *storyWorld) rollback(variant int) {
	if len(w.states) < 2 {
		return
	}
	w.drive.rollBackTo(w.states[max(1, len(w.states)-1-variant/3)])
	w.rolledBack = true
}

func (w *storyWorld) wait(variant int) {
	waits := []time.Duration{10 * time.Minute, 30 * time.Minute, time.Hour, day, day, day, day, 2 * day, 8 * day, 31 * day}
	time.Sleep(waits[variant])
}

// switchAccount signs a phone in to the stranger's account, or back in to the user's.
func (w *storyWorld) switchAccount(variant int) {
	p := w.phones[variant%2]
	if p.config.Account == w.account {
		p.config.Account = w.wrongAccount
	} else {
		p.config.Account = w.account
	}
	p.restart()
}

func (w *storyWorld) switchDrive(variant int) {
	p := w.phones[variant%2]
	if p.drive == w.drive {
		w.connect(p, w.wrongDrive)
	} else {
		w.connect(p, w.drive)
	}
}

// chat writes a message, adds or deletes a photo, and makes a backup.
func (w *storyWorld) chat(variant int) {
	p := w.phones[variant%2]
	if p.status().State != On {
		return
	}

	if names := slices.Sorted(maps.Keys(p.files())); variant >= 8 && len(names) > 0 {
		w.deleteFile(p, names[0])
	} else if variant < 6 {
		name := fmt.Sprintf("album %d/%d-%d.jpg", variant/2, w.firstTerm, len(w.exports))
		p.addFile(name, strings.Repeat(name, 100))
	}
	_ = w.backUp(p, "")
}

func (w *storyWorld) deleteFile(p *storyPhone, name string) {
	must(w.t, os.Remove(filepath.Join(p.config.Files, name)))
	w.deleted = append(w.deleted, name)
}

// backUp writes a message that ends with the given text, and makes a backup.
func (w *storyWorld) backUp(p *storyPhone, text string) error {
	p.chat = fmt.Sprint("message ", len(w.exports), text)
	made := &export{term: p.term, number: len(w.exports), files: withPending(p.files(), p.pending)}
	w.exports[p.chat] = made
	before := p.status().LastBackup
	got := w.call(p, "Run", p.Run)
	got.stored = p.status().LastBackup.After(before)
	w.checkRun(p, made, got)
	return got.err
}

// restore unlocks the backup, and restores it. Variants from 6 accept damage when the app reports it.
func (w *storyWorld) restore(variant int) {
	p := w.phones[variant%2]
	if p.status().State == On {
		must(w.t, p.TurnOff(w.t.Context()))
	}
	if p.status().State == Off {
		p.pending = nil
		if !w.unlockWithoutKey(p, variant) {
			err := p.UnlockWithKey(w.t.Context(), w.key)
			w.log("  UnlockWithKey: %v", err)
			w.checkUnlock(p, err)
			if err != nil {
				return
			}
		}
		p.term = w.firstTerm
	}

	if codeOfResult(w.restoreWith(p, RestoreOptions{})) == ErrDamaged && variant >= 6 {
		_ = w.restoreWith(p, RestoreOptions{AcceptDamage: true})
	}
}

func (w *storyWorld) restoreWith(p *storyPhone, o RestoreOptions) error {
	o.PostponeFiles = w.postponeFiles
	p.chat = ""
	before := p.files()
	got := w.call(p, fmt.Sprintf("Restore(%v, %v)", o.AcceptDamage, o.PostponeFiles), func(ctx context.Context) error {
		return p.Restore(ctx, o)
	})
	w.checkRestore(p, o, before, got)
	return got.err
}

// fetch downloads the postponed files. Variants from 6 accept damage when the app reports it.
func (w *storyWorld) fetch(variant int) {
	p := w.phones[variant%2]
	for _, accept := range []bool{false, true} {
		if !p.status().FilesPending {
			return
		}
		before := p.files()
		got := w.call(p, "RestoreFiles", func(ctx context.Context) error { return p.RestoreFiles(ctx, accept) })
		w.checkFetch(p, accept, before, got)
		if codeOfResult(got.err) != ErrDamaged || variant < 6 {
			return
		}
	}
}

// withPending adds the pending files that the phone lacks, and drops partial downloads.
func withPending(files, pending map[string]string) map[string]string {
	all := make(map[string]string)
	maps.Copy(all, pending)
	maps.Copy(all, files)
	maps.DeleteFunc(all, func(name, _ string) bool { return pending != nil && tree.IsTemporary(filepath.Base(name)) })
	return all
}

// outcome is the result of a call, and what has happened to it.
type outcome struct {
	err         error
	interrupted bool
	stored      bool // Status shows a new backup
	late        bool // the listing lacked a change when the call began
}

// call makes a call with the next interruption. After a kill, StateDir is as it was at the time of the request.
func (w *storyWorld) call(p *storyPhone, name string, method func(context.Context) error) outcome {
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	got := outcome{late: w.drive.listingIsStale()}
	w.states = append(w.states, w.drive.copy())

	next := w.next
	w.next = interruption{}
	frozen := filepath.Join(fastTempDir(w.t), "state")
	w.drive.setFault(func(request int) error {
		if next.at == 0 || request < next.at {
			return nil
		}
		got.interrupted = true
		if !next.kill {
			return errNoNetwork
		}

		copyLiveFolder(w.t, p.config.StateDir, frozen)
		cancel()
		return errResponseLost
	})
	got.err = method(ctx)
	w.drive.setFault(nil)

	if got.interrupted && next.kill {
		must(w.t, os.RemoveAll(p.config.StateDir))
		must(w.t, os.Rename(frozen, p.config.StateDir))
		p.restart()
	}
	w.interrupted = got.interrupted
	p.touchCache()
	w.log("  %s with %.12q: %v", name, p.chat, got.err)
	w.checkIsolation()
	return got
}

// copyLiveFolder keeps the times of files. It leaves out the files that vanish meanwhile.
func copyLiveFolder(t *testing.T, from, to string) {
	_ = filepath.Walk(from, func(path string, info os.FileInfo, err error) error {
		copied := to + strings.TrimPrefix(path, from)
		if err != nil {
			return nil
		}
		if info.IsDir() {
			must(t, os.Mkdir(copied, 0o700))
		} else if content, err := os.ReadFile(path); err == nil {
			must(t, os.WriteFile(copied, content, 0o600))
			must(t, os.Chtimes(copied, info.ModTime(), info.ModTime()))
		}
		return nil
	})
}

func (c *cloud) listingIsStale() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range c.objects {
		if o.listed.After(time.Now()) || o.unlisted.After(time.Now()) {
			return true
		}
	}
	return false
}

// end restores on a new phone. Whatever has happened, its backups must work.
func (w *storyWorld) end() {
	w.log("the end")
	w.clearFaults()
	w.replacePhone(0)
	w.restore(6)
	w.fetch(6)
	if w.phones[0].status().State != On {
		violate("stuck", "a new phone cannot restore")
	}

	for range 2 {
		w.chat(0)
		time.Sleep(day)
	}
	if w.phones[0].status().LastBackup.Before(time.Now().Add(-day)) {
		violate("stuck", "a new phone cannot make backups")
	}
}
