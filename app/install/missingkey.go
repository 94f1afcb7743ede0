package install

import (
	"context"

	"coffer/app/op"
	"coffer/app/targets"
	"coffer/internal/config"
	"coffer/machine"
)

// supplyAccessKey fills in missing S3 credentials for the bucket t during a recovery, and reports whether it found any.
// It prompts for them or, in non-interactive mode, reads the environment. Answers are cached in r.
func (r *recovery) supplyAccessKey(ctx context.Context, s *op.Session, t *config.Target) (supplied bool, err error) {
	keys, answered := r.accessKeys[t.URL]
	if !answered {
		if keys, err = targets.AskMissingKey(ctx, s, *t, r.mayPrompt); err != nil {
			return false, err
		}
		if r.accessKeys == nil {
			r.accessKeys = make(map[string]*config.AccessKeys)
		}
		r.accessKeys[t.URL] = keys
	}

	switch {
	case keys == nil:
		return false, nil
	case r.connector.ReadOnly:
		t.Keys = keys
		return true, nil
	}
	return true, machine.SaveAccessKeys(s.ConfigFile, t, keys.Access, keys.Secret)
}
