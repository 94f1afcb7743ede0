package index

import (
	"cmp"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"coffer/proxy/internal/lifecycle"
)

var clockKey = []byte{rowMeta, 'c'}

// Rules decodes the lifecycle rules of b.
func (b *Bucket) Rules() (rules lifecycle.Rules, err error) {
	if len(b.Lifecycle) > 0 {
		err = decMode.Unmarshal(b.Lifecycle, &rules)
	}
	return rules, err
}

// SetRules replaces the lifecycle rules of b.
func (b *Bucket) SetRules(rules lifecycle.Rules) (err error) {
	b.Lifecycle = nil
	if len(rules) > 0 {
		b.Lifecycle, err = encMode.Marshal(rules)
	}
	return err
}

// ForRules describes o to lifecycle rules, except for its lock.
func (o *Object) ForRules() lifecycle.Version {
	return lifecycle.Version{Modified: o.ModTime(), Size: o.Size, Tags: o.Headers[lifecycle.TagsHeader], DeleteMarker: o.DeleteMarker}
}

// AllVersions returns the versions of a key, from the newest to the oldest.
func (ix *Index) AllVersions(bucket, key string) (all []*Object, err error) {
	err = scan(ix, nameKey(rowObject, bucket, key), nil, func(_ []byte, o *Object) (bool, error) {
		all = append(all, o)
		return true, nil
	})
	return all, err
}

// Clock returns the clock by which objects expire, or nil if none has been stored.
func (ix *Index) Clock() (*lifecycle.Clock, error) { return get[lifecycle.Clock](ix, clockKey) }

// SetClock stores the clock. Losing that in a crash only delays expiry, so it does not sync. Nor does it count as a commit.
func (ix *Index) SetClock(c lifecycle.Clock) error {
	b := ix.NewBatch()
	b.set(clockKey, c)
	return errors.Join(cmp.Or(b.err, b.batch.Commit(pebble.NoSync)), b.batch.Close())
}
