package setup

import (
	"context"
	"errors"
	"net/url"
	"path"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"coffer/internal/config"
	"coffer/upstream"
	"coffer/upstream/open"
)

// maxNeighbours bounds the requests of the search for similar prefixes.
const maxNeighbours = 100

// topOfTarget matches the first object of a target, and captures the prefix of the target.
var topOfTarget = regexp.MustCompile(`^(.*?)/(?:` + targetFolder + `[.-]|repo/)`)

// FindNeighbour returns an address with backups that differs from that of t only by stray text, such as a closing quote or
// the rest of a list, or "" if there is none. t must have passed through [config.Settings.Completed].
func FindNeighbour(ctx context.Context, t config.Target) string {
	typed, err := t.Location()
	if err != nil || t.URL == "" || typed.HasOptions() {
		return ""
	}

	t.URL = config.BareAddress(t.URL)
	t.AsOf = time.Time{}
	similar, _ := strayPrefixes(ctx, t) // the access key may be limited to one prefix
	for _, address := range append([]string{t.URL}, similar...) {
		t.URL = address
		if at, err := t.Location(); err != nil || at == typed {
			continue
		}
		if _, err := ReadPublic(ctx, t); err == nil {
			return address
		}
	}
	return ""
}

// strayPrefixes returns the addresses in the bucket t whose prefix continues that of t with a stray character.
func strayPrefixes(ctx context.Context, t config.Target) (addresses []string, err error) {
	c, err := open.FromConfig(t, nil)
	if err != nil || c.At.Prefix == "" {
		return nil, err
	}

	prefix := strings.TrimSuffix(c.At.Prefix, "/")
	c.Prefix = ""
	c.At.Prefix = ""
	c.ReadOnly = true
	bucket, err := open.Lazy(c)
	if err != nil {
		return nil, err
	}
	defer bucket.Close()

	// Each round reads one name, and then skips all others that have the same character after the prefix.
	errFound := errors.New("found an object")
	after := prefix
	for range maxNeighbours {
		var name string
		err := bucket.List(ctx, prefix, after, func(o upstream.Info) error {
			name = o.Name
			return errFound
		})
		if !errors.Is(err, errFound) {
			return addresses, err
		}

		rest := strings.TrimPrefix(name, prefix)
		next, _ := utf8.DecodeRuneInString(rest)
		if match := topOfTarget.FindStringSubmatch(rest); match != nil && config.IsStray(next) {
			// Escaping makes a space visible, and keeps a prompt from trimming it.
			escaped := url.URL{Path: path.Join("/", c.At.Bucket, prefix) + match[1]}
			addresses = append(addresses, c.At.Endpoint+escaped.EscapedPath())
		}
		after = max(name, prefix+string(next)+string(utf8.MaxRune))
	}
	return addresses, nil
}
