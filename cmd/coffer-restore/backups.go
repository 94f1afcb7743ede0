package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
)

// saved is the newest backup of one folder.
type saved struct {
	*backup.Snapshot
	repo    *backup.Repo
	machine string // Host; with a number if an earlier element of the list has the same Host and Source
}

// openBackups returns the newest backups that key opens on the disk b. If there are any, the error names others that
// cannot be read.
func openBackups(ctx context.Context, b upstream.Bucket, key seal.Key) (list []saved, err error) {
	target, err := keyring.Find(ctx, b, key)
	if errors.Is(err, seal.ErrKey) {
		return nil, errors.New(strings.TrimSuffix(strings.ReplaceAll(upstream.Hint(err), "\n", " "), "."))
	}
	if err != nil {
		return nil, err
	}
	keys, err := keyring.Reach(ctx, b, target, key)
	for _, key := range keys {
		k := key.Repository(target)
		repo, e := backup.Open(backup.Config{Bucket: keyring.Repository(b, k.Store()), Keys: k})
		if e != nil {
			return nil, e
		}
		all, e := repo.Snapshots(ctx)
		list, err = addNewest(list, repo, all), errors.Join(err, e)
	}
	if len(list) == 0 && err == nil {
		err = errors.New("there are no backups yet")
	}
	seen := make(map[[2]string]int)
	for i, s := range list {
		id := [2]string{s.Host, s.Source}
		if seen[id]++; seen[id] > 1 {
			list[i].machine = fmt.Sprintf("%s %d", s.Host, seen[id])
		}
	}
	return list, err
}

// addNewest adds the last complete backup of each folder of each machine in repo to list, which contains those with
// newer keys. If there is no complete one, it adds the last incomplete one.
//
// A backup with an older key never replaces a complete one with a newer key, because a thief may have forged it. If it
// is much later, the list gets both, because the owner may have continued with the older key.
func addNewest(list []saved, repo *backup.Repo, all []*backup.Snapshot) []saved {
	for _, s := range all { // oldest first
		same := func(o saved) bool {
			return o.Host == s.Host && o.Source == s.Source && (s.Continues(o.Snapshot) || o.repo != repo && o.Continues(s))
		}
		i := slices.IndexFunc(list, func(o saved) bool { return same(o) && (o.repo == repo || o.Incomplete) })
		switch {
		case slices.ContainsFunc(list, func(o saved) bool {
			return same(o) && o.repo != repo && (s.Incomplete || !o.Incomplete && s.Time.Sub(o.Time) < 24*time.Hour)
		}):
		case i < 0:
			list = append(list, saved{s, repo, s.Host})
		case !s.Incomplete || list[i].Incomplete:
			list[i] = saved{s, repo, s.Host}
		}
	}
	return list
}
