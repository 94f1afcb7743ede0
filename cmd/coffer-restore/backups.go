package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/backup/osfs"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
)

// saved is the newest backup of one folder.
type saved struct {
	*backup.Snapshot
	repo    *backup.Repo
	machine string // Host; perhaps with a number, see separate
}

// openBackups returns the newest backups that keys open on the disk b. If there are any, the error names others that
// cannot be read.
func openBackups(ctx context.Context, b upstream.Bucket, keys ...seal.Key) (list []saved, err error) {
	target, keys, err := keyring.Open(ctx, b, keys...)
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
	separate(list)
	return list, err
}

// separate numbers the machines of backups that must not be restored into the same folder: two backups of one folder,
// and overlapping folders with different keys. A thief with the older key may have forged one of them.
func separate(list []saved) {
	folder := func(s saved) string { return strings.TrimSuffix(path.Clean("/"+s.Place()), "/") + "/" }
	below := func(a, b saved) bool { return strings.HasPrefix(folder(a), folder(b)) }
	for i := range list {
		s := &list[i]
		host := cmp.Or(strings.Trim(strings.ReplaceAll(s.Host, "/", "_"), "."), "_") // one name, whatever was forged
		s.machine = host
		collides := func(o saved) bool {
			return strings.EqualFold(osfs.FitPath(o.machine), osfs.FitPath(s.machine)) &&
				(o.Source == s.Source || o.repo != s.repo && (below(o, *s) || below(*s, o)))
		}
		for n := 2; slices.ContainsFunc(list[:i], collides); n++ {
			s.machine = fmt.Sprintf("%s %d", host, n)
		}
	}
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
