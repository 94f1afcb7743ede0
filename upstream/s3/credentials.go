package s3

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/internal/errhint"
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
		return credentials.NewStaticV4(c.AccessKey, c.SecretKey.Reveal(), c.SessionToken.Reveal()), nil
	case c.AccessKeyFile != "" || c.SecretKeyFile != "":
		return credentials.New(&keyFiles{access: c.AccessKeyFile, secret: c.SecretKeyFile}), nil
	}
	return awsCredentials(), nil
}

// awsCredentials returns the access key that Amazon's tools would use: from the environment, or from their file.
func awsCredentials() *credentials.Credentials {
	access := os.Getenv("AWS_ACCESS_KEY_ID")
	secret := os.Getenv("AWS_SECRET_ACCESS_KEY")
	if access != "" && secret != "" {
		return credentials.NewStaticV4(access, secret, os.Getenv("AWS_SESSION_TOKEN"))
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
	key, err := p.FileAWSCredentials.RetrieveWithCredContext(c)
	if err == nil && key.AccessKeyID != "" {
		return key, nil
	}

	// The parser's error is left out, because it may quote a line with a secret.
	err = fmt.Errorf("%w in the settings or AWS_ACCESS_KEY_ID, and no usable profile in %s", ErrNoAccessKey, p.Filename)
	return key, errhint.With(err, "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use the role of this cloud server with --iam.")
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
	access, err := readLine(k.access)
	if err != nil {
		return err
	}
	secret, err := readLine(k.secret)
	if err != nil {
		return err
	}

	k.last = credentials.Value{AccessKeyID: access, SecretAccessKey: secret, SignerType: credentials.SignatureV4}
	k.read = time.Now()
	return nil
}

// RetrieveWithCredContext implements [credentials.Provider].
func (k *keyFiles) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return k.Retrieve()
}

// IsExpired implements [credentials.Provider].
func (k *keyFiles) IsExpired() bool { return time.Since(k.read) >= keyAge }

// readLine reads a file that contains one short line.
func readLine(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	b, err := io.ReadAll(io.LimitReader(f, 4<<10))
	if err != nil {
		return "", err
	}

	line := strings.TrimSpace(string(b))
	if line == "" || strings.ContainsAny(line, "\r\n") {
		return "", fmt.Errorf("%s: want one line", path)
	}
	return line, nil
}
