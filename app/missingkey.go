package app

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
)

// supplyAccessKey fills in missing S3 credentials for the bucket t during a recovery, and reports whether it found any.
// It prompts for them or, in non-interactive mode, reads the environment. Answers are cached in r.
func (r *recovery) supplyAccessKey(ctx context.Context, a *App, t *config.Target) (supplied bool, err error) {
	keys, answered := r.accessKeys[t.URL]
	if !answered {
		if keys, err = a.askMissingKey(ctx, *t, r.mayPrompt); err != nil {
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
	return true, machine.SaveAccessKeys(a.ConfigFile, t, keys.Access, keys.Secret)
}

// askMissingKey asks the user for an access key that can read the bucket t. If it may not prompt, it tries the key
// in the environment instead. It returns nil if no working key is available.
func (a *App) askMissingKey(ctx context.Context, t config.Target, mayPrompt bool) (*config.AccessKeys, error) {
	try := func(access, secret string) error {
		t.Keys = &config.AccessKeys{Access: access, Secret: strings.TrimSpace(secret)}
		whole, err := (&config.Settings{Targets: []config.Target{t}}).Completed(filepath.Dir(a.ConfigFile))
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

	// The environment has a key for at most one provider, so a failure is no surprise. The web UI must not use the
	// environment of the service.
	access, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	if !mayPrompt && access != "" && os.Getenv("AWS_SESSION_TOKEN") == "" && try(access, secret) == nil {
		return t.Keys, nil
	}
	if !mayPrompt {
		return nil, nil
	}

	yes, err := a.confirm(ctx, "Enter an access key", "Continue without it", fmt.Sprintf("Do you have an access key for %q?\n"+
		"There may be backups at %s. If that address is yours, your provider can give you a new key.", t.Name, t.URL))
	if err != nil || !yes {
		return nil, err
	}

	q := ask.Question{Title: fmt.Sprintf("Enter the access key for %q", t.Name), Text: t.URL, Fields: accessKeyFields}
	q.Check = func(answer ask.Answer) error { return try(answer[0], answer[1]) }
	if _, err := a.ask(ctx, q); err != nil {
		return nil, err
	}
	return t.Keys, nil
}
