package machine

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/keyring"
	"coffer/seal"
)

// Repository contains the backups of one key at a target.
type Repository struct {
	*backup.Repo
	Name     string // of the target, followed by "new key" or "old key" unless backups go to this repository
	InUse    bool   // backups go to this repository
	ReadOnly bool   // the key belongs to another machine

	id  seal.StoreID
	age int // of the key; 0 is the newest
}

// NewKeyName returns the name of the repository of a new key at a target, until backups go only there.
func NewKeyName(target string) string { return target + ", new key" }

// Open returns the repository that backups go to. It stays open until [Machine.Lock].
func (t *Target) Open(ctx context.Context) (*backup.Repo, error) {
	id, err := t.identify(ctx, false)
	if err != nil {
		return nil, err
	}
	keys, err := t.reach(ctx, id, t.state().Using)
	if err != nil {
		return nil, err
	}
	return t.open(keys)
}

// open opens the repository of keys. It sends no request.
func (t *Target) open(keys *seal.Keys) (*backup.Repo, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.m.Locked() {
		return nil, keyring.ErrLocked
	}
	if repo := t.repos[keys.Store()]; repo != nil {
		return repo, nil
	}
	c := t.config(keys)
	if using := t.state().Using; using == keys.Store() || using == none && len(t.repos) == 0 {
		t.metrics.End()
		c.Metrics = &t.metrics
	}
	repo, err := backup.Open(c)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	t.repos[keys.Store()] = repo
	return repo, nil
}

// Repositories returns a repository for each key of this machine, the newest key first. Some may be empty.
func (t *Target) Repositories(ctx context.Context) ([]*Repository, error) {
	id, err := t.identify(ctx, false)
	if err != nil {
		return nil, err
	}
	if _, err = t.reach(ctx, id, t.state().Using); err == nil {
		_, err = t.ownKeys(ctx, id)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	return t.repositories(t.open)
}

// repositories is like [Target.Repositories], but sends no request.
func (t *Target) repositories(open func(*seal.Keys) (*backup.Repo, error)) (all []*Repository, err error) {
	own, read := t.m.Ring.All()
	s, name := t.state(), NewKeyName(t.Name)
	if len(own) == 0 {
		return nil, keyring.ErrLocked
	}
	for age, key := range keyring.Union(own, read...) {
		keys := key.Repository(s.ID)
		r := &Repository{Name: name, ReadOnly: age >= len(own), id: keys.Store(), age: age}
		if r.InUse = s.Using == r.id || s.Using == none && age == 0; r.InUse {
			r.Name = t.Name
		}
		if r.Repo, err = open(keys); err != nil {
			return nil, err
		}
		all, name = append(all, r), t.Name+", old key"
	}
	return all, nil
}

// Writable is like [Target.Repositories], without those that are only for reading.
func (t *Target) Writable(ctx context.Context) ([]*Repository, error) {
	all, err := t.Repositories(ctx)
	return slices.DeleteFunc(all, func(r *Repository) bool { return r.ReadOnly }), err
}

// All returns the backups of all machines, with all keys. If stolen is not zero, see [backup.Repo.Rewind].
func (t *Target) All(ctx context.Context, stolen time.Time) (*History, error) {
	repos, err := t.Repositories(ctx)
	if err != nil {
		return nil, err
	}
	return t.gather(repos, func(r *backup.Repo) ([]*backup.Snapshot, error) { return r.Rewind(ctx, stolen) })
}

// gather returns the backups that list finds in repos. It leaves out the parts of a first backup with a new key,
// because the backups with the old key contain all their files.
func (t *Target) gather(repos []*Repository, list func(*backup.Repo) ([]*backup.Snapshot, error)) (*History, error) {
	h := &History{Target: t, repos: repos, in: make(map[*backup.Snapshot]*Repository)}
	var complete []*backup.Snapshot
	for _, r := range repos {
		all, err := list(r.Repo)
		if err != nil {
			h.Problem = errors.Join(h.Problem, fmt.Errorf("%s: %w", r.Name, err))
		}
		if len(all) == 0 && unreadable(err) {
			return nil, h.Problem // this repository may have the newest backup
		}
		for _, s := range all {
			if h.Backups, h.in[s] = append(h.Backups, s), r; !s.Incomplete {
				complete = append(complete, s)
			}
		}
	}
	h.Backups = slices.DeleteFunc(h.Backups, func(s *backup.Snapshot) (elsewhere bool) {
		for i := 0; s.Incomplete && i < len(complete); i++ {
			if sameFolder(s, complete[i]) {
				if elsewhere = h.in[complete[i]] != h.in[s]; !elsewhere {
					break
				}
			}
		}
		return elsewhere
	})
	slices.SortFunc(h.Backups, backup.OldestFirst)
	if len(h.Backups) == 0 && h.Problem != nil {
		return nil, h.Problem
	}
	return h, nil
}

// unreadable reports whether err is an error that does not come from the content of a repository. A thief with an old
// key controls the content of the old repository, so damage there must not block the others.
func unreadable(err error) bool {
	content := []error{nil, backup.ErrRollback, backup.ErrBadSnapshot, backup.ErrCorrupt, backup.ErrVersion}
	return !slices.ContainsFunc(content, func(e error) bool { return errors.Is(err, e) })
}

// sameFolder reports whether a and b are backups of the same folder of one machine, or of a machine and its successor.
func sameFolder(a, b *backup.Snapshot) bool {
	return a.Source == b.Source && (a.Continues(b) || b.Continues(a))
}

// Repo returns the repository that contains s, one of h.Backups.
func (h *History) Repo(s *backup.Snapshot) *backup.Repo { return h.in[s].Repo }

// own returns those of h.Backups that belong to this machine.
func (h *History) own() (all []*backup.Snapshot) {
	for _, r := range h.repos {
		all = append(all, r.Own(slices.DeleteFunc(slices.Clone(h.Backups), func(s *backup.Snapshot) bool { return h.in[s] != r }))...)
	}
	slices.SortFunc(all, backup.OldestFirst)
	return all
}

// Repo returns the repository that contains v.
func (v *Version) Repo() *backup.Repo { return v.In.Repo(v.Backup) }

// setAside removes the doubtful backups from all, and returns them, oldest first. A backup is doubtful if it claims to
// be later than the last complete backup of its folder with a newer key, because a thief may have forged it. He can
// also invent a folder. So if the folder has no such backup, those of each folder count for which rivals is true.
// Backups in a repository that this machine is known to use are not doubtful.
func setAside(rivals func(a, b string) bool, all ...*History) (doubtful []*backup.Snapshot) {
	type folder struct{ source, path string }
	of := func(h *History, s *backup.Snapshot) folder {
		return folder{s.Source, filepath.Join(h.Top(s), s.File())}
	}
	last := make(map[folder]*backup.Snapshot) // the last complete backup with the newest key that has one
	ages := make(map[folder]int)
	for _, h := range all {
		for _, s := range h.Backups {
			f, age := of(h, s), h.in[s].age
			if other := last[f]; !s.Incomplete && (other == nil || age < ages[f] || age == ages[f] && backup.OldestFirst(s, other) > 0) {
				last[f], ages[f] = s, age
			}
		}
	}
	for _, h := range all {
		h.Backups = slices.DeleteFunc(h.Backups, func(s *backup.Snapshot) bool {
			r, own := h.in[s], of(h, s)
			renewed := last[own] != nil && ages[own] < r.age
			for f, other := range last {
				if r.id != h.using && r.age > ages[f] && backup.OldestFirst(s, other) > 0 && (f == own || !renewed && rivals(f.path, own.path)) {
					doubtful = append(doubtful, s)
					return true
				}
			}
			return false
		})
	}
	slices.SortFunc(doubtful, backup.OldestFirst)
	return doubtful
}

// overlap reports whether one of two paths contains the other. Like [History.inside], it compares only the names.
func overlap(a, b string) bool {
	contains := func(dir, path string) bool {
		rel, err := filepath.Rel(dir, path)
		return err == nil && !strings.HasPrefix(filepath.ToSlash(rel)+"/", "../")
	}
	return contains(a, b) || contains(b, a)
}

// OldBackups sorts the backups with an older key at a target for "coffer forget --old-key".
type OldBackups struct {
	Replaced []*backup.Snapshot // their machine has a newer, complete backup of the folder with the newest key
	Named    int                // number of those that stay because they have a name
	Only     map[string]int     // number of those that stay because nothing replaces them, by host name

	h *History
}

// OldBackups finds the backups with an older key. All backups of the machines with the name host count as replaced.
// Backups in the repository that this machine still uses never do.
func (t *Target) OldBackups(ctx context.Context, host string) (*OldBackups, error) {
	h, err := t.All(ctx, time.Time{})
	if err != nil {
		return nil, err
	}
	old := &OldBackups{Only: make(map[string]int), h: h}
	replaced := make(map[[2]string]bool) // by history and folder
	for _, s := range slices.Backward(h.Backups) {
		switch r, folder := h.in[s], [2]string{s.History, s.Source}; {
		case r.age == 0:
			replaced[folder] = replaced[folder] || !s.Incomplete
		case r.ReadOnly || host != "" && s.Host != host:
		case r.InUse || !replaced[folder] && host == "":
			old.Only[s.Host]++
		case len(s.Tags) > 0:
			old.Named++
		default:
			old.Replaced = append(old.Replaced, s)
		}
	}
	return old, nil
}

// Forget deletes o.Replaced.
func (o *OldBackups) Forget(ctx context.Context) (err error) {
	for _, r := range o.h.repos {
		err = errors.Join(err, r.forget(ctx, o.Replaced, func(s *backup.Snapshot) bool { return o.h.in[s] == r }))
	}
	return err
}

// forget deletes those of all that are chosen.
func (r *Repository) forget(ctx context.Context, all []*backup.Snapshot, chosen func(*backup.Snapshot) bool) (err error) {
	var ids []string
	for _, s := range all {
		if chosen(s) {
			ids = append(ids, s.ID)
		}
	}
	if len(ids) > 0 {
		_, err = r.Forget(ctx, backup.ForgetOptions{IDs: ids})
	}
	return err
}

// OpenNewest returns the repository of the newest key, unless the target has no room for it.
func (t *Target) OpenNewest(ctx context.Context) (*backup.Repo, error) {
	if !t.NeedsNewBackups() {
		return t.Open(ctx)
	}
	repos, err := t.Writable(ctx)
	if err != nil {
		return nil, err
	}
	return repos[0].Repo, nil
}

// Copy copies the backups in several repositories to another one, those with the oldest key first.
func Copy(ctx context.Context, from []*Repository, to *backup.Repo, o backup.CopyOptions) (all backup.BringReport, err error) {
	for _, repo := range slices.Backward(from) {
		r, e := repo.CopyInto(ctx, to, o)
		r.Snapshots, r.Failed, r.Partial = append(all.Snapshots, r.Snapshots...), append(all.Failed, r.Failed...), append(all.Partial, r.Partial...)
		r.Present, r.Uploaded = r.Present+all.Present, r.Uploaded+all.Uploaded
		all, err = r, errors.Join(err, e)
	}
	return all, err
}
