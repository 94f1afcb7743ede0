package app

import (
	"context"
	"errors"
	"regexp"
	"strings"

	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/restic"
	"coffer/internal/secret"
	"coffer/machine"
	"coffer/upstream/s3"
)

// BucketLogin says how to reach a bucket that is not in the settings yet. It is stored with the target.
type BucketLogin struct {
	CAFile string // PEM file with the server's private certificate authority
	IAM    bool   // use the role of this cloud server or container instead of an access key
}

// applyLogin applies a.Login to the bucket t, which the user has named.
func (a *App) applyLogin(t *config.Target) error {
	t.IAM = a.Login.IAM
	return a.applyCA(t)
}

// applyCA makes t trust a.Login.CAFile, if that is set.
func (a *App) applyCA(t *config.Target) error {
	if a.Login.CAFile == "" {
		return nil
	}

	t.CAFile = Absolute(a.Login.CAFile)
	if _, err := secret.RootCAs(t.CAFile); err != nil {
		return Usagef("--ca-file: %v", err)
	}
	if a.readOnly {
		return nil
	}
	return machine.SaveCA(a.ConfigFile, t)
}

// applyLoginIfNeeded applies a.Login to a target from the vault, which stores neither a CA nor a role. Since the vault
// may list several buckets, each gets only what it lacks.
func (a *App) applyLoginIfNeeded(ctx context.Context, t *config.Target) error {
	t.IAM = a.Login.IAM && isBucket(*t) && t.Keys == nil
	if !isBucket(*t) || a.Login.CAFile == "" {
		return nil
	}

	// The certificate is verified before the access key, which may still be unknown.
	anonymous := config.Target{Name: t.Name, URL: t.URL, Keys: &config.AccessKeys{Access: "none", Secret: "none"}}
	if _, err := machine.KeepsVersions(ctx, anonymous); errors.Is(err, s3.ErrUnknownAuthority) {
		return a.applyCA(t)
	}
	return nil
}

// nativeAddress converts restic's s3:HOST/BUCKET and sftp:HOST:PATH to URLs. It returns anything else unchanged,
// including sftp:// URLs, whose paths restic reads differently.
func nativeAddress(location string) string {
	scheme, rest, _ := strings.Cut(location, ":")
	if (scheme != "s3" && scheme != "sftp") || strings.HasPrefix(rest, "//") {
		return location
	}
	if _, address, err := restic.ParseLocation(location); err == nil && address != "" {
		return address
	}
	return location
}

var (
	virtualHost = regexp.MustCompile(`^(\w+://)([^/]+)\.(s3[.-][^/]+)`) // https://BUCKET.s3.example.org
	bareBucket  = regexp.MustCompile(`^s3://[^./:]+/`)                  // s3://BUCKET/PREFIX, as in Amazon's tools
)

// bucketInHostHint returns advice if the address of a bucket that does not work seems to have the bucket in its host name.
func bucketInHostHint(address string) advice.Hint {
	const text = "If the host name contains the bucket, move that into the path: "
	switch {
	case virtualHost.MatchString(address):
		return advice.Say(text + virtualHost.ReplaceAllString(address, "$1$3/$2"))
	case bareBucket.MatchString(address):
		return advice.Say(text + "https://HOST/" + strings.TrimPrefix(address, "s3://"))
	}
	return nil
}
