package notify

import (
	"crypto/x509"
	"net/url"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"coffer/internal/config"
	"coffer/internal/secret"
)

// secretCache reads the files that notifications depend on, and remembers their last usable contents. Those stand in for a
// file that has been deleted or encrypted, because ransomware must not be able to silence its own alert. The zero
// value remembers nothing yet.
type secretCache struct {
	secrets sync.Map // a string for each file
	pools   sync.Map // an *x509.CertPool for each file
}

// load reads all the files that u names.
func (c *secretCache) load(u *config.Settings) {
	addresses := []string{u.Notify.PingFile}
	for _, r := range Receivers {
		addresses = append(addresses, *r.File(&u.Notify))
	}
	for _, folder := range u.Folders {
		addresses = append(addresses, folder.PingFile)
	}

	// The errors are reported when a message needs the file.
	for _, file := range addresses {
		_, _ = c.address(file)
	}
	_, _ = c.password(u.Notify.Mail.PasswordFile)
	_, _ = c.rootCAs(u.Notify.Mail.CAFile)
}

// address returns the secret URL in file.
func (c *secretCache) address(file string) (string, error) {
	text, err := secret.Read(file)
	_, isURL := parseAddress(text)
	return lastUsable(&c.secrets, file, text, isURL, err)
}

// password returns the password in file.
func (c *secretCache) password(file string) (string, error) {
	text, err := secret.Read(file)
	isText := utf8.ValidString(text) && !strings.ContainsFunc(text, unicode.IsControl)
	return lastUsable(&c.secrets, file, text, isText, err)
}

// rootCAs is like [secret.RootCAs].
func (c *secretCache) rootCAs(file string) (*x509.CertPool, error) {
	pool, err := secret.RootCAs(file)
	return lastUsable(&c.pools, file, pool, true, err)
}

// lastUsable stores the content of a file in known and returns it, if it was read and is usable. Otherwise it returns the
// stored content or, if there is none, the new content and err.
func lastUsable[T any](known *sync.Map, file string, content T, usable bool, err error) (T, error) {
	if err == nil && usable {
		known.Store(file, content)
		return content, nil
	}
	if earlier, ok := known.Load(file); ok {
		return earlier.(T), nil
	}
	return content, err
}

// parseAddress parses an http:// or https:// URL.
func parseAddress(address string) (u *url.URL, ok bool) {
	u, err := url.Parse(address)
	return u, err == nil && u.Host != "" && (u.Scheme == "https" || u.Scheme == "http")
}
