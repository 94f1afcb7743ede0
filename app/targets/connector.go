package targets

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/restic"
	"coffer/internal/secret"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/upstream/s3"
)

// Login says how to reach a bucket that is not in the settings yet. It is stored with the target.
type Login struct {
	CAFile string // PEM file with the server's private certificate authority
	IAM    bool   // use the role of this cloud server or container instead of an access key
}

// A Connector finds, tests and reads targets that are not in the settings yet. The zero value uses access keys and the
// system's certificate authorities, and saves the credentials that it has tested next to the settings file.
type Connector struct {
	Login    Login
	ReadOnly bool      // test only reading, and keep credentials in memory
	Existing bool      // the user is looking for backups, not for a place to put them
	AsOf     time.Time // if not zero, versioned buckets are read as they were then

	// These fields are for [Connector.Choose].
	Settings  *config.Settings // the folders and targets that this machine has; required
	AllowNTFS bool             // use a disk with NTFS without asking
}

// applyLogin applies c.Login to the bucket t, which the user has named.
func (c Connector) applyLogin(s *op.Session, t *config.Target) error {
	t.IAM = c.Login.IAM
	return c.ApplyCA(s, t)
}

// ApplyCA makes t trust c.Login.CAFile, if that is set.
func (c Connector) ApplyCA(s *op.Session, t *config.Target) error {
	if c.Login.CAFile == "" {
		return nil
	}

	t.CAFile = op.Absolute(c.Login.CAFile)
	if _, err := secret.RootCAs(t.CAFile); err != nil {
		return op.Usagef("--ca-file: %v", err)
	}
	if c.ReadOnly {
		return nil
	}
	return machine.SaveCA(s.ConfigFile, t)
}

// ApplyLoginIfNeeded applies c.Login to a target from the vault, which stores neither a CA nor a role. Since the vault
// may list several buckets, each gets only what it lacks.
func (c Connector) ApplyLoginIfNeeded(ctx context.Context, s *op.Session, t *config.Target) error {
	t.IAM = c.Login.IAM && IsBucket(*t) && t.Keys == nil
	if !IsBucket(*t) || c.Login.CAFile == "" {
		return nil
	}

	// The certificate is verified before the access key, which may still be unknown.
	anonymous := config.Target{Name: t.Name, URL: t.URL, Keys: &config.AccessKeys{Access: "none", Secret: "none"}}
	if _, err := machine.KeepsVersions(ctx, anonymous); errors.Is(err, s3.ErrUnknownAuthority) {
		return c.ApplyCA(s, t)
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

// Inspect reads the files on target that are readable without a key. If keys are given, it also checks that they
// unlock the backups. For a disk or folder, errors about missing backups or permissions come with advice.
func (c Connector) Inspect(ctx context.Context, s *op.Session, target config.Target, keys ...seal.Key) (keyring.Public, error) {
	// The files of the access key have relative paths.
	whole, err := (&config.Settings{Targets: []config.Target{target}}).Completed(filepath.Dir(s.ConfigFile))
	if err != nil {
		return keyring.Public{}, err
	}

	// If the bucket does not say whether it has versions, ReadPublic reports the cause, or the recovery does.
	t, _ := setup.AsOf(ctx, whole.Targets[0], c.AsOf)
	public, err := setup.ReadPublic(ctx, t, keys...)
	switch {
	case t.URL != "":
		err = suggestAsOf(ctx, t, suggestNeighbour(ctx, t, err))
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, keyring.ErrNotSetUp):
		err = errhint.With(keyring.ErrNotSetUp,
			"Plug the disk in. If it is here, choose the folder of the backups itself.")
	default:
		err = explainPermission(t.Dir(), err)
	}
	return public, err
}

// ErrSimilarAddress accompanies an error of [Connector.Inspect] if a target has no backups, but nearly the same address has.
var ErrSimilarAddress = errors.New("there are backups at a similar address")

// suggestNeighbour adds advice to an error which says that t has no backups, if they are at nearly the same address.
func suggestNeighbour(ctx context.Context, t config.Target, err error) error {
	if !errors.Is(err, keyring.ErrNotSetUp) && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if address := setup.FindNeighbour(ctx, t); address != "" {
		err = errhint.Reword(errors.Join(err, ErrSimilarAddress), err.Error())
		return errhint.Advise(err, advice.Sayf("There are backups at a similar address: %s", human.Line(address)))
	}
	return err
}

// suggestAsOf adds advice about --as-of to an error that malware could have caused, since a versioned bucket can
// still be read as it was before the attack.
func suggestAsOf(ctx context.Context, t config.Target, err error) error {
	hint := advice.Do("If malware has attacked this bucket, read it as it was before", action.Recover.With(action.AsOf("TIME")))
	if !t.AsOf.IsZero() {
		hint = advice.Say("The bucket is read as it was at that time, so check the time, and use the key that was valid then.")
	}

	causes := []error{keyring.ErrNotSetUp, keyring.ErrVersion, seal.ErrKey}
	if !slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) }) {
		return err
	}
	if versioned, _ := machine.KeepsVersions(ctx, t); !versioned { // without an answer, err stays as it is
		return err
	}
	return errhint.Advise(err, errhint.Of(err).Then(hint))
}
