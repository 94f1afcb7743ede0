package s3

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"

	"coffer/internal/errhint"
	"coffer/internal/secret"
	"coffer/upstream"
)

// findCredentials returns credentials from the first source that is configured: IAM, the keys in c, the key files
// named in c, or the standard AWS environment variables and credentials file. They are not read before the first
// request, so that a missing key affects only the requests to this bucket.
func findCredentials(c Config) (*credentials.Credentials, error) {
	switch {
	case c.IAM:
		return credentials.New(new(role)), nil
	case c.AccessKey != "" || c.SecretKey.Reveal() != "":
		if c.AccessKey == "" || c.SecretKey.Reveal() == "" {
			return nil, errors.New("set both the access key and the secret key, or neither")
		}
		return staticKey(c.AccessKey, c.SecretKey.Reveal(), c.SessionToken.Reveal()), nil
	case c.AccessKeyFile != "" || c.SecretKeyFile != "":
		return credentials.New(&keyFiles{access: c.AccessKeyFile, secret: c.SecretKeyFile}), nil
	}
	return awsCredentials(), nil
}

// staticKey returns the credentials for a key that may have been pasted with spaces or a line end.
func staticKey(access, secretKey, token string) *credentials.Credentials {
	return credentials.NewStaticV4(secret.Trim(access), secret.Trim(secretKey), secret.Trim(token))
}

// KeyFromEnv returns the access key in Amazon's variables, without the line end that a Kubernetes secret or a file from
// Windows may add.
func KeyFromEnv() (access, secretKey, token string) {
	get := func(name string) string { return secret.Trim(os.Getenv(name)) }
	return get("AWS_ACCESS_KEY_ID"), get("AWS_SECRET_ACCESS_KEY"), get("AWS_SESSION_TOKEN")
}

// awsCredentials returns the access key that Amazon's tools would use: from the environment, or from their file.
func awsCredentials() *credentials.Credentials {
	if access, secretKey, token := KeyFromEnv(); access != "" && secretKey != "" {
		return staticKey(access, secretKey, token)
	}

	file := os.Getenv("AWS_SHARED_CREDENTIALS_FILE")
	if home, err := os.UserHomeDir(); file == "" && err == nil {
		file = filepath.Join(home, ".aws", "credentials")
	}
	return credentials.New(&profile{credentials.FileAWSCredentials{Filename: file}})
}

// HasDefaultKey reports whether the environment or ~/.aws/credentials has an access key.
func HasDefaultKey() bool {
	_, err := awsCredentials().GetWithContext(nil)
	return err == nil
}

// ErrNoAccessKey is the [upstream.ErrNoLogin] of a bucket whose access key cannot be read.
var ErrNoAccessKey = errhint.Reword(upstream.ErrNoLogin, "there is no access key")

// profile is the credentials provider for Amazon's credentials file.
type profile struct{ credentials.FileAWSCredentials }

// RetrieveWithCredContext implements [credentials.Provider].
func (p *profile) RetrieveWithCredContext(c *credentials.CredContext) (credentials.Value, error) {
	if key, ok := p.writtenKey(); ok {
		return key, nil
	}

	// The profile may name a program or a single sign-on instead.
	key, err := p.FileAWSCredentials.RetrieveWithCredContext(c)
	if err == nil && key.AccessKeyID != "" {
		return key, nil
	}

	// The parser's error is left out, because it may quote a line with a secret.
	err = fmt.Errorf("%w in the settings or AWS_ACCESS_KEY_ID, and no usable profile in %s", ErrNoAccessKey, p.Filename)
	return key, errhint.With(err, "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use the role of this cloud server with --iam.")
}

// writtenKey returns the access key that is written in the profile, if any. Unlike minio-go, it ignores the case of the
// names, as Amazon's tools do.
func (p *profile) writtenKey() (key credentials.Value, ok bool) {
	text, err := secret.ReadTextFile(p.Filename)
	if err != nil {
		return key, false
	}
	file, err := ini.LoadSources(ini.LoadOptions{InsensitiveKeys: true}, []byte(strings.ReplaceAll(text, "\r", "\n")))
	if err != nil {
		return key, false
	}

	section := file.Section(cmp.Or(os.Getenv("AWS_PROFILE"), "default"))
	key = credentials.Value{
		AccessKeyID:     section.Key("aws_access_key_id").String(),
		SecretAccessKey: section.Key("aws_secret_access_key").String(),
		SessionToken:    section.Key("aws_session_token").String(),
		SignerType:      credentials.SignatureV4,
	}
	return key, key.AccessKeyID != "" && key.SecretAccessKey != ""
}

// role is the credentials provider for the role of a cloud server, container or pod.
type role struct{ credentials.IAM }

// RetrieveWithCredContext implements [credentials.Provider]. A failure is retried, because the keys come from a server.
func (r *role) RetrieveWithCredContext(c *credentials.CredContext) (credentials.Value, error) {
	key, err := r.IAM.RetrieveWithCredContext(c)
	if err != nil {
		err = errhint.Reword(upstream.ErrUnavailable, "this computer's cloud role provides no access key: "+err.Error())
		return key, errhint.With(err, "Check that a role is attached to this server or container.")
	}
	return key, nil
}

// keyAge is the time after which keyFiles reads its files again.
const keyAge = time.Second

// keyFiles is a credentials provider that periodically rereads its files, which may change during the months that a
// service runs. minio-go does not call its methods concurrently.
type keyFiles struct {
	access, secret string // paths
	last           credentials.Value
	read           time.Time // when last was read
}

// Retrieve implements [credentials.Provider]. If a file is missing for a moment, the old key stays in use.
func (k *keyFiles) Retrieve() (credentials.Value, error) {
	err := k.reload()
	if err != nil && k.last.AccessKeyID == "" {
		// The cause is not wrapped, because callers would take a missing file for missing backups or settings.
		return k.last, fmt.Errorf("%w: %v", ErrNoAccessKey, err)
	}
	return k.last, nil
}

// reload reads both files. After an error, k is unchanged.
func (k *keyFiles) reload() error {
	access, err := readKey(k.access)
	if err != nil {
		return err
	}
	secretKey, err := readKey(k.secret)
	if err != nil {
		return err
	}

	k.last = credentials.Value{AccessKeyID: access, SecretAccessKey: secretKey, SignerType: credentials.SignatureV4}
	k.read = time.Now()
	return nil
}

// RetrieveWithCredContext implements [credentials.Provider].
func (k *keyFiles) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return k.Retrieve()
}

// IsExpired implements [credentials.Provider].
func (k *keyFiles) IsExpired() bool { return time.Since(k.read) >= keyAge }

// readKey reads a file that contains an access key or a secret key.
func readKey(path string) (string, error) {
	text, err := secret.ReadTextFile(path)
	if err != nil {
		return "", err
	}

	key, err := secret.AccessKey(text)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return key, nil
}
