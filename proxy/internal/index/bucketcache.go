package index

import "sync"

// bucketCache holds the decoded rows of existing buckets, because each request needs its bucket several times. The zero value is
// ready to use.
type bucketCache struct {
	mu   sync.Mutex // held while a row is loaded, so that forget cannot be overtaken by an older row
	rows map[string]*Bucket
}

// Bucket returns a bucket, or ErrNoBucket. The caller may assign to its fields, but not change the content of its slices.
func (ix *Index) Bucket(name string) (*Bucket, error) {
	c := &ix.buckets
	c.mu.Lock()
	defer c.mu.Unlock()
	if b := c.rows[name]; b != nil {
		return new(*b), nil
	}

	b, err := get[Bucket](ix, bucketKey(name))
	switch {
	case err != nil:
		return nil, err
	case b == nil:
		return nil, ErrNoBucket
	case c.rows == nil:
		c.rows = make(map[string]*Bucket)
	}
	c.rows[name] = b
	return new(*b), nil
}

// forget must be called after a commit that has changed the bucket.
func (c *bucketCache) forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.rows, name)
}
