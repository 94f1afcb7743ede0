package objects

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"coffer/proxy/internal/index"
	"coffer/seal"
)

func TestBucketOptions(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	want := BucketOptions{ObjectLock: true}
	s.must(s.SetBucketOptions(ctx, "bucket", BucketOptions{}, want))
	s.must(s.SetBucketTags(ctx, "bucket", "a=b"))
	if err := s.SetBucketOptions(ctx, "bucket", BucketOptions{}, BucketOptions{}); !errors.Is(err, ErrOptionsChanged) {
		t.Errorf("a change of outdated options returns %v", err)
	}
	if err := s.SetBucketOptions(ctx, "absent", BucketOptions{}, want); !errors.Is(err, index.ErrNoBucket) {
		t.Errorf("a change to an absent bucket returns %v", err)
	}

	// Settings that the next gateway could not read are not stored.
	err := s.UpdateBucket(ctx, "bucket", func(b *index.Bucket) error {
		b.Tags = strings.Repeat("a", maxSettings)
		return nil
	})
	if !errors.Is(err, seal.ErrTooLarge) {
		t.Errorf("oversized settings return %v", err)
	}

	s.loseMachine()
	moved := newStore(t)
	s.must(s.CopyTo(ctx, moved.Store, func(Progress) {}))
	moved.loseMachine()
	if b, err := moved.Bucket("bucket"); err != nil || !reflect.DeepEqual(b.Options, want) || b.Tags != "a=b" {
		t.Errorf("after a takeover and a move, the bucket is %+v, %v", b, err)
	}
}
