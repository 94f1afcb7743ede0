package targets

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"coffer/app/op"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/upstream/s3"
)

// This file finds a key for a bucket whose own access key was lost with the old machine.

// AskMissingKey asks the user for an access key that can read the bucket t. If it may not prompt, it tries the key
// in the environment instead. It returns nil if no working key is available.
func AskMissingKey(ctx context.Context, s *op.Session, t config.Target, mayPrompt bool) (*config.AccessKeys, error) {
	try := func(access, secret string) error {
		t.Keys = &config.AccessKeys{Access: access, Secret: strings.TrimSpace(secret)}
		return tryBucket(ctx, s, t)
	}

	// The environment has a key for at most one provider, so a failure is no surprise. The web UI must not use the
	// environment of the service.
	if !mayPrompt {
		if access, secret, ok := accessKeyFromEnv(); ok && try(access, secret) == nil {
			return t.Keys, nil
		}
		return nil, nil
	}

	yes, err := s.Confirm(ctx, "Enter an access key", "Continue without it", fmt.Sprintf("Do you have an access key for %q?\n"+
		"There may be backups at %s. If that address is yours, your provider can give you a new key.", t.Name, t.URL))
	if err != nil || !yes {
		return nil, err
	}

	q := ask.Question{Title: fmt.Sprintf("Enter the access key for %q", t.Name), Text: t.URL, Fields: accessKeyFields}
	q.Check = func(answer ask.Answer) error { return try(answer[0], answer[1]) }
	if _, err := s.Ask(ctx, q); err != nil {
		return nil, err
	}
	return t.Keys, nil
}

// ShareCredentialsFile makes the bucket t use ~/.aws/credentials, and reports whether it has. It does so only if t is on the same
// server as the address that the user has named, because the file may hold a key to much more than backups. For the same
// reason, the key is not copied to coffer's secrets, from where it would enter the snapshots and the vault.
func ShareCredentialsFile(ctx context.Context, s *op.Session, t *config.Target, named string) bool {
	if access, _, _ := s3.KeyFromEnv(); access != "" || named == "" {
		return false
	}
	first, err := parseTarget(named)
	if err != nil || !IsBucket(first) || endpointOf(first) != endpointOf(*t) {
		return false
	}

	shared := *t
	shared.AccessKeyFile, shared.SecretKeyFile = "", ""
	if tryBucket(ctx, s, shared) != nil {
		return false
	}
	*t = shared
	return true
}

// endpointOf returns the server of a target, or "" if its address is invalid.
func endpointOf(t config.Target) string {
	at, _ := t.Location()
	return at.Endpoint
}

// tryBucket returns an error unless the bucket t accepts its credentials.
func tryBucket(ctx context.Context, s *op.Session, t config.Target) error {
	whole, err := (&config.Settings{Targets: []config.Target{t}}).Completed(filepath.Dir(s.ConfigFile))
	if err != nil {
		return err
	}
	b, err := machine.OpenBackend(ctx, whole.Targets[0])
	if err != nil {
		return errhint.Advise(fmt.Errorf("coffer cannot use %s: %w", t.URL, err),
			errhint.Of(err).Or(advice.Say("Check the access key and the secret key.")))
	}
	return b.Close()
}
