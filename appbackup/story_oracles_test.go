package appbackup

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"coffer/backup/snapshot"
)

// oracleState is all that the oracles know. It comes from the story, and from the results of calls.
type oracleState struct {
	// A term begins when a phone is turned on, and with each attempt to restore, because even a failed one may take over.
	terms     int
	firstTerm int // of the current backup; earlier terms belong to deleted ones
	owner     int // the last term whose call has succeeded

	exports    map[string]*export // by their chat
	saved      *export            // the newest one whose Run has succeeded
	inManifest *export            // the same, with the user's own account

	unlockMethods

	deleted []string // names of the files that the user has deleted

	filled      bool // other apps have filled the drive
	lacking     bool // a backup has reported that it lacks pending files
	shortListed bool // tonight's or last night's listings have omitted objects
	rolledBack  bool // the drive has returned to an older state
	lateTerm    bool // a term has begun while the drive listed late, or accepted no token
	wrongTerm   bool // a term has begun with the wrong account
}

// export is the data of a phone at one call of Run.
type export struct {
	term, number int
	files        map[string]string
	complete     bool // Run has reported that it has stored all files
}

// unordered reports whether a phone may have taken over without a way to know of the last owner.
func (s *oracleState) unordered() bool { return s.wrongTerm && (s.rolledBack || s.lateTerm) }

// older reports whether the user must regard a as older than b. The backups of a replaced phone are older than those
// of its successor, even if it has made them later.
func (s *oracleState) older(a, b *export) bool {
	switch {
	case b == nil:
		return false
	case a == nil:
		return true
	case a.term != b.term:
		return a.term < b.term && !s.unordered()
	}
	return a.number < b.number
}

func codeOfResult(err error) Code {
	code, _ := errors.AsType[Code](err)
	return code
}

func (w *storyWorld) expectSuccess(call string, err error) {
	if err != nil {
		violate(call+" fails", "%v", err)
	}
}

// expectCause demands that the story has a cause for the code of err.
func expectCause(call string, err error, causes map[Code]bool) {
	if code := codeOfResult(err); err != nil && !causes[code] {
		violate(call+" says "+string(code)+" without a cause", "%v", err)
	}
}

func (w *storyWorld) checkUnlock(p *storyPhone, err error) {
	wrongDrive := p.drive != w.drive
	expectCause("Unlock", err, map[Code]bool{ErrNoBackup: wrongDrive})
	if err == nil && wrongDrive {
		violate("Unlock succeeds with the wrong drive", "")
	}
}

func (w *storyWorld) checkRun(p *storyPhone, made *export, got outcome) {
	wrongDrive := p.drive != w.drive
	wrongAccount := p.config.Account != w.account
	deleted := p.term < w.firstTerm

	// A drive that has returned to an older state may list a password that the user has removed from the vault since.
	missesPassword := w.rolledBack && w.password == "" && got.err != nil &&
		strings.Contains(got.err.Error(), "no vault server confirmed its password")
	expectCause("Run", got.err, map[Code]bool{
		ErrCanceled: got.interrupted,
		ErrOffline:  got.interrupted,
		ErrNoBackup: wrongDrive || deleted || w.rolledBack,
		ErrNotOwner: p.term < w.terms || wrongAccount || w.unordered(),
		ErrDamaged:  w.rolledBack || w.shortListed || p.pending != nil && (got.late || w.lacking),
		ErrFull:     w.filled,
		ErrNoTries:  w.wrongTries >= MaxTries,
		ErrFailed:   missesPassword,
	})
	w.lacking = w.lacking || p.pending != nil && (got.late || w.rolledBack) && got.err != nil
	made.complete = got.err == nil
	if code := codeOfResult(got.err); got.stored && (code == ErrNoTries || code == ErrFull || missesPassword) {
		// The backup is stored.
		got.err = nil
	}
	if codeOfResult(got.err) == ErrFull && w.saved != nil && w.saved.term == w.terms && p.term == w.terms {
		w.checkKept(p)
	}
	if got.err != nil {
		return
	}

	replaced := p.term < w.owner && !w.unordered()
	couldKnow := !w.wrongTerm && !wrongAccount || !got.late && !w.rolledBack
	if wrongDrive || deleted || replaced && couldKnow {
		violate("Run succeeds on a phone that is not the owner", "term %d, owner %d", p.term, w.owner)
	}

	if !w.older(made, w.saved) {
		w.saved = made
	}
	if !wrongAccount {
		w.inManifest = made
	}
	if p.term == w.terms && !w.unordered() {
		w.checkStored(p, made)
	}
}

// checkStored demands that the drive has a backup that Run has just reported.
func (w *storyWorld) checkStored(p *storyPhone, made *export) {
	probe := unlockedPhone(w.t, w.drive.copy(), nil, w.key)
	err := probe.Restore(w.t.Context(), RestoreOptions{})
	want := maps.Clone(made.files)
	if !made.complete {
		want = without(want, p.status().MissingFiles)
	}
	if err != nil || probe.chat != p.chat || !maps.Equal(probe.files(), want) {
		violate("a reported backup is not stored", "got %.12q, want %.12q: %v", probe.chat, p.chat, err)
	}
}

// checkKept demands that making room has cost neither the last reported export, nor a file that the user still has.
func (w *storyWorld) checkKept(p *storyPhone) {
	if w.rolledBack || w.lacking || w.unordered() {
		return
	}

	probe := unlockedPhone(w.t, w.drive.copy(), nil, w.key)
	err := probe.Restore(w.t.Context(), RestoreOptions{})
	if err != nil || w.older(w.exports[probe.chat], w.saved) {
		violate("a full drive loses the last export", "got %.12q: %v", probe.chat, err)
	}
	w.checkRestored(&storyPhone{phone: probe, term: p.term}, RestoreOptions{}, nil, outcome{})
}

func without(files map[string]string, names []string) map[string]string {
	files = maps.Clone(files)
	maps.DeleteFunc(files, func(name, _ string) bool { return slices.Contains(names, name) })
	return files
}

// restorable returns the files of an export that the restored backup must have. It may lack those that Status lists,
// unless Run has reported them as stored. After the drive was full, it may also lack those that the user has deleted.
func (w *storyWorld) restorable(p *storyPhone, restored *export, got outcome) map[string]string {
	missing := p.status().MissingFiles
	if restored.complete && len(missing) > 0 && !got.late && !w.rolledBack {
		violate("a complete backup lacks files", "%q", missing)
	}
	if !w.filled {
		return without(restored.files, missing)
	}

	purged := slices.Clone(w.deleted)
	must(w.t, p.do(w.t.Context(), On, func(c *call, ctx context.Context) error {
		must(w.t, c.openRepo())
		all, err := c.phoneSnapshots(ctx)
		must(w.t, err)
		all = slices.DeleteFunc(all, func(s *snapshot.Snapshot) bool { return !s.Time.Equal(c.LastBackup) })
		_ = c.walkFiles(ctx, all[len(all)-1], func(path string, _ snapshot.Entry) {
			purged = slices.DeleteFunc(purged, func(name string) bool { return name == path })
		})
		return nil
	}))
	return without(restored.files, slices.Concat(missing, purged))
}

// checkRestore gets the files that the phone had before.
func (w *storyWorld) checkRestore(p *storyPhone, o RestoreOptions, before map[string]string, got outcome) {
	wrongDrive := p.drive != w.drive
	wrongAccount := p.config.Account != w.account
	deleted := p.term < w.firstTerm
	dishonest := w.rolledBack || got.late

	// A drive that lists late may show a backup before its data. If it has lost backups, it may list none that is whole.
	expectCause("Restore", got.err, map[Code]bool{
		ErrCanceled: got.interrupted,
		ErrOffline:  got.interrupted,
		ErrNoBackup: wrongDrive || deleted || got.late,
		ErrDamaged:  got.late || !o.AcceptDamage && (w.rolledBack || w.lacking) || wrongDrive || deleted,
	})
	if got.err == nil {
		w.checkRestored(p, o, before, got)
		restored := w.exports[p.chat]
		if !o.AcceptDamage && !wrongAccount && w.older(restored, w.inManifest) {
			violate("Restore is silent about a backup that the account knows", "got %q", p.chat)
		}
		if !dishonest && w.older(restored, w.saved) {
			violate("Restore takes an old backup from an honest drive", "got %q", p.chat)
		}
	}

	if !deleted && (got.err == nil || got.interrupted) {
		w.terms++
		w.lateTerm = w.lateTerm || got.late || p.status().TakeoverPending
		w.wrongTerm = w.wrongTerm || wrongAccount
	}
	if got.err == nil {
		p.term = w.terms
		w.owner = w.terms
	}
}

func (w *storyWorld) checkRestored(p *storyPhone, o RestoreOptions, before map[string]string, got outcome) {
	restored := w.exports[p.chat]
	if restored == nil || p.term < w.firstTerm {
		violate("Restore invents a backup", "got %q", p.chat)
	}

	files := w.restorable(p, restored, got)
	if o.PostponeFiles {
		p.pending = files
		if !p.status().FilesPending || !maps.Equal(p.files(), before) {
			violate("Restore does not postpone the files", "%+v", p.status())
		}
		return
	}
	checkRestoredFiles(p, withPending(before, files), before, o.AcceptDamage)
}

func (w *storyWorld) checkFetch(p *storyPhone, accept bool, before map[string]string, got outcome) {
	expectCause("RestoreFiles", got.err, map[Code]bool{
		ErrCanceled: got.interrupted,
		ErrOffline:  got.interrupted,
		ErrNoBackup: p.drive != w.drive || p.term < w.firstTerm || w.rolledBack,
		ErrNotOwner: p.term < w.terms || w.unordered(),
		ErrDamaged:  !accept && (got.late || w.rolledBack || w.lacking),
	})
	if got.err == nil {
		checkRestoredFiles(p, withPending(before, p.pending), before, accept)
		p.pending = nil
	}
}

func checkRestoredFiles(p *storyPhone, want, before map[string]string, acceptDamage bool) {
	files := p.files()
	if acceptDamage {
		maps.DeleteFunc(want, func(name, _ string) bool { return files[name] == "" && before[name] == "" })
	}
	if !maps.Equal(files, want) {
		violate("Restore gives other files", "got %d files, want %d", len(files), len(want))
	}
}

// checkIsolation demands that no call harms the stranger, or writes to the wrong drive.
func (w *storyWorld) checkIsolation() {
	if !strings.Contains(w.wrongAccount.manifest, otherUsersEntry) {
		violate("the stranger's card is lost", "%s", w.wrongAccount.manifest)
	}
	if written := w.wrongDrive.named(""); len(written) > 0 {
		violate("the wrong drive has got an object", "%s", written[0].Name)
	}
}
