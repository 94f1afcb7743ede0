package appbackup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"

	"coffer/backup/snapshot"
	"coffer/keyring"
	"coffer/upstream"
)

// A fencingToken says which phone owns the backup: the one with the highest token. Tokens are stored as object names in
// the repository's tokensFolder, and each snapshot records its phone's token as the host. See backup/FORMAT.md.
//
// A token has the form NUMBER-RANDOM, where NUMBER increases with each takeover and has a fixed width, so that tokens
// can be compared as strings.
type fencingToken string

const (
	tokensFolder = "phones/"
	tokenDigits  = 8
)

var tokenPattern = regexp.MustCompile(`^[0-9]{8}-[0-9a-f]{16}$`)

func (t fencingToken) valid() bool { return tokenPattern.MatchString(string(t)) }

// next returns a new fencing token that outranks t. t must be valid or empty.
func (t fencingToken) next() (fencingToken, error) {
	var number int
	if t != "" {
		number, _ = strconv.Atoi(string(t[:tokenDigits]))
	}

	var random [8]byte
	rand.Read(random[:])
	next := fencingToken(fmt.Sprintf("%0*d-%x", tokenDigits, number+1, random))
	if !next.valid() {
		return "", fmt.Errorf("%w: no number is left after the fencing token %s; remove it from the drive", ErrDamaged, t)
	}
	return next, nil
}

// tokenOf returns the fencing token of the phone that made s, or "" if s was made by a computer.
func tokenOf(s *snapshot.Snapshot) fencingToken {
	if c := fencingToken(s.Host); c.valid() && s.Source == sourcePath {
		return c
	}
	return ""
}

func (c *call) tokensPrefix() string { return keyring.Folder(c.Profile.Repository) + tokensFolder }

// highestToken returns the highest fencing token in the drive, or "" if there is none. That token identifies the
// phone that owns the backup. Tokens recorded in snapshots count too, because the drive may be slow to list a token's
// own file.
func (c *call) highestToken(ctx context.Context) (highest fencingToken, err error) {
	err = c.backend.List(ctx, c.tokensPrefix(), "", func(info upstream.Info) error {
		if listed := fencingToken(strings.TrimPrefix(info.Name, c.tokensPrefix())); listed.valid() {
			highest = max(highest, listed)
		}
		return nil
	})
	if err != nil {
		return "", err
	}

	listing, err := c.repo.Listing(ctx)
	if err != nil {
		return "", err
	}

	for _, s := range listing.Live {
		highest = max(highest, tokenOf(s))
	}
	return highest, nil
}

// takeOver makes this phone the owner of the backup. Ownership goes to the phone with the highest fencing token, so it
// chooses a new highest token, has put write it to the drive, and writes it to the user's account. The caller must save
// the state.
func (c *call) takeOver(ctx context.Context, put func(context.Context) error) error {
	highest, err := c.highestToken(ctx)
	if err != nil {
		return err
	}
	m, err := c.loadManifest(ctx)
	if err != nil {
		return err
	}

	highest = max(highest, m.entryOf(c.Profile.Repository).Token)
	c.Token, err = highest.next()
	if err != nil {
		return err
	}

	c.TokenPending = true
	if err := put(ctx); err != nil {
		return err
	}
	return c.saveManifestEntry(ctx, m, noNewSnapshot)
}

// putToken writes this phone's token to the drive. The caller must save the state.
func (c *call) putToken(ctx context.Context) error {
	if err := c.put(ctx, c.tokensPrefix()+string(c.Token), "\n"); err != nil {
		return err
	}

	// Postpone the first maintenance run. For up to an hour, the drive may list only part of the old phone's last
	// snapshot, which maintenance would mistake for damage.
	c.LastMaintenance = time.Now()
	c.TokenPending = false
	return nil
}

// tryPutToken is like putToken, but leaves the token to the next Run if the drive does not accept it, because a
// restore must not depend on writing. [Status.TakeoverPending] reports this, and Run reports the reason.
func (c *call) tryPutToken(ctx context.Context) error {
	_ = c.backend.withoutAbort(func() error { return c.putToken(ctx) })
	return ctx.Err()
}

// checkOwner returns [ErrNotOwner] or [ErrNoBackup] unless the drive shows that this phone owns the backup.
//
// The phone owns the backup as long as its fencing token is in the drive, no other phone has a higher token, and the
// drive has no newer repository.
func (c *call) checkOwner(ctx context.Context) error {
	newest, err := c.newestProfile(ctx)
	if errors.Is(err, keyring.ErrNotSetUp) {
		return errTokenGone
	}
	if err != nil {
		return err
	}

	exists, err := c.backupExists(ctx, newest)
	if err != nil {
		return err
	}
	if err := checkNotReplaced(c.Profile, newest, exists); err != nil {
		return err
	}

	highest, err := c.highestToken(ctx)
	switch {
	case err != nil:
		return err
	case highest > c.Token:
		return errRestoredElsewhere
	case !exists:
		return errTokenGone
	}
	return nil
}

// backupExists reports whether the drive, whose newest profile is given, still has this phone's backup.
func (c *call) backupExists(ctx context.Context, newest keyring.Profile) (bool, error) {
	// Read the token, because a stale listing may still show it after it was deleted.
	_, hasToken, err := c.get(ctx, c.tokensPrefix()+string(c.Token))
	if err != nil {
		return false, err
	}

	// A phone that has yet to write its token can only tell from the profile.
	hasProfile := newest.Repository == c.Profile.Repository && !newest.Created.IsZero()
	return hasToken || (c.TokenPending && hasProfile), nil
}

// checkNotReplaced returns an error if the drive's newest repository has taken the place of this phone's own.
func checkNotReplaced(own, newest keyring.Profile, ownExists bool) error {
	switch {
	case newest.Repository == own.Repository:
		return nil
	case !ownExists:
		return errTokenGone
	case newest.Created.Before(own.Created):
		// The other repository seems to be the newest only because this phone's profile is lost.
		return nil
	default:
		return errStartedElsewhere
	}
}

var (
	errTokenGone         = fmt.Errorf("%w: this phone's backup was deleted, or this is a different drive", ErrNoBackup)
	errRestoredElsewhere = fmt.Errorf("%w: another phone has restored this backup", ErrNotOwner)
	errStartedElsewhere  = fmt.Errorf("%w: another phone has started a backup in this drive", ErrNotOwner)
)

// position orders snapshots across phones. A snapshot with a higher token is newer, regardless of the clocks.
type position struct {
	Token fencingToken `json:"claim"`
	Order time.Time    `json:"order"` // see [snapshot.Snapshot.Order]
	Time  time.Time    `json:"time"`
}

// noNewSnapshot tells [call.saveManifestEntry] to keep the snapshot that the manifest already records.
var noNewSnapshot position

func positionOf(s *snapshot.Snapshot) position {
	return position{Token: tokenOf(s), Order: s.Order().UTC(), Time: s.Time.UTC()}
}

func (p position) after(other position) bool {
	if p.Token != other.Token {
		return p.Token > other.Token
	}
	return p.Order.After(other.Order)
}

// put writes a small object, which may use the reserve.
func (c *call) put(ctx context.Context, name, text string) error {
	_, err := c.backend.Put(ctx, name, strings.NewReader(text), int64(len(text)), upstream.PutOptions{Reserve: true})
	return err
}

// get reads up to 1 KiB from the start of an object.
func (c *call) get(ctx context.Context, name string) (text string, found bool, err error) {
	const limit = 1 << 10
	body, _, err := c.backend.Get(ctx, name, 0, limit)
	if errors.Is(err, upstream.ErrNotExist) {
		return "", false, nil
	}
	if err != nil {
		return "", false, err
	}
	defer body.Close()

	content, err := io.ReadAll(body)
	return string(content), true, err
}
