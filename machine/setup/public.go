package setup

import (
	"context"
	"time"

	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
)

// ReadPublic reads the public metadata on a target, which need not be configured on this machine. If keys are given, it
// also checks that at least one of them opens a repository there. It returns the same errors as [keyring.Open].
func ReadPublic(ctx context.Context, t config.Target, keys ...seal.Key) (public keyring.Public, err error) {
	t.ReadOnly = true
	b, err := machine.OpenBackend(ctx, t)
	if err != nil {
		return public, err
	}
	defer b.Close()
	public, err = keyring.ReadPublic(ctx, b)
	if err == nil && len(keys) > 0 {
		_, _, err = keyring.Open(ctx, b, keys...)
	}
	if t.URL != "" { // coffer stores no card there, so a card there may be forged
		public.Card = nil
	}
	return public, err
}

// AsOf returns a copy of the target t that reads a versioned bucket as it was at the given time. It returns t
// unchanged if t is not a versioned bucket, if the time is zero, or on error. The error satisfies [s3.IsDenied] if
// the access key may not query versioning.
func AsOf(ctx context.Context, t config.Target, at time.Time) (config.Target, error) {
	if at.IsZero() {
		return t, nil
	}
	versioned, err := machine.KeepsVersions(ctx, t)
	if versioned {
		t.AsOf = at
	}
	return t, err
}
