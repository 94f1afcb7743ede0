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

// A claim is an ownership token, similar to a fencing token: the phone with the greatest claim owns the backup.
// Claims are stored as object names in the repository's claimsFolder, and each snapshot records its phone's claim as
// the host. See backup/FORMAT.md.
//
// A claim has the form NUMBER-RANDOM, where NUMBER increases with each takeover and has a fixed width, so that claims
// can be compared as strings.
type claim string

const (
	claimsFolder = "phones/"
	claimDigits  = 8
)

var claimPattern = regexp.MustCompile(`^[0-9]{8}-[0-9a-f]{16}$`)

func (c claim) valid() bool { return claimPattern.MatchString(string(c)) }

// next returns a new ownership token that outranks c. c must be valid or empty.
func (c claim) next() (claim, error) {
	var number int
	if c != "" {
		number, _ = strconv.Atoi(string(c[:claimDigits]))
	}

	var random [8]byte
	rand.Read(random[:])
	next := claim(fmt.Sprintf("%0*d-%x", claimDigits, number+1, random))
	if !next.valid() {
		return "", fmt.Errorf("%w: no number is left after the claim %s; remove it from the drive", ErrDamaged, c)
	}
	return next, nil
}

// claimOf returns the ownership claim of the phone that made s, or "" if s was made by a computer.
func claimOf(s *snapshot.Snapshot) claim {
	if c := claim(s.Host); c.valid() && s.Source == source {
		return c
	}
	return ""
}

func (c *call) claimsPrefix() string { return keyring.Folder(c.Profile.Repository) + claimsFolder }

// greatestClaim returns the highest ownership token in the drive, or "" if there is none. That token identifies the
// phone that owns the backup. Tokens recorded in snapshots count too, because the drive may be slow to list a token's
// own file.
func (c *call) greatestClaim(ctx context.Context) (greatest claim, err error) {
	err = c.backend.List(ctx, c.claimsPrefix(), "", func(info upstream.Info) error {
		if listed := claim(strings.TrimPrefix(info.Name, c.claimsPrefix())); listed.valid() {
			greatest = max(greatest, listed)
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

	// Counted holds the snapshots that have no tombstone.
	for _, s := range listing.Counted {
		greatest = max(greatest, claimOf(s))
	}
	return greatest, nil
}

// takeOver makes this phone the owner of the backup. Ownership goes to the phone with the highest fencing token, so it
// chooses a new highest token, has put write it to the drive, and writes it to the user's account. The caller must save
// the state.
func (c *call) takeOver(ctx context.Context, put func(context.Context) error) error {
	greatest, err := c.greatestClaim(ctx)
	if err != nil {
		return err
	}
	n, err := c.loadNote(ctx)
	if err != nil {
		return err
	}

	greatest = max(greatest, n.entryOf(c.Profile.Repository).Claim)
	c.Claim, err = greatest.next()
	if err != nil {
		return err
	}

	c.Unclaimed = true
	if err := put(ctx); err != nil {
		return err
	}
	return c.saveEntry(ctx, n, noNewBackup)
}

// putClaim writes this phone's claim to the drive. The caller must save the state.
func (c *call) putClaim(ctx context.Context) error {
	if err := c.put(ctx, c.claimsPrefix()+string(c.Claim), "\n"); err != nil {
		return err
	}

	// Postpone the first maintenance run. For up to an hour, the drive may list only part of the old phone's last
	// snapshot, which maintenance would mistake for damage.
	c.Maintained = time.Now()
	c.Unclaimed = false
	return nil
}

// putClaimIfPossible is like putClaim, but leaves the claim to the next Run if the drive does not accept it, because a
// restore must not depend on writing. [Status.TakeoverPending] reports this, and Run reports the reason.
func (c *call) putClaimIfPossible(ctx context.Context) error {
	_ = c.backend.tolerate(func() error { return c.putClaim(ctx) })
	return ctx.Err()
}

// checkOwner returns [ErrMoved] or [ErrNoBackup] unless the drive shows that this phone owns the backup.
//
// The phone owns the backup as long as its claim (an ownership token) is in the drive, no other phone has a greater
// claim, and the drive has no newer repository.
func (c *call) checkOwner(ctx context.Context) error {
	newest, err := c.newestProfile(ctx)
	if errors.Is(err, keyring.ErrNotSetUp) {
		return errClaimGone
	}
	if err != nil {
		return err
	}

	// Read the claim, because a stale listing may still show it after it was deleted.
	_, claimExists, err := c.get(ctx, c.claimsPrefix()+string(c.Claim))
	if err != nil {
		return err
	}

	// newestProfile returns a different repository either because that one is newer or because our own profile was
	// lost. The creation times tell the two cases apart.
	otherComesFirst := newest.Repository != c.Profile.Repository

	// A phone that has yet to write its claim can only tell from the profile that the backup still exists.
	if c.Unclaimed && !otherComesFirst && !newest.Created.IsZero() {
		claimExists = true
	}

	switch {
	case otherComesFirst && !claimExists:
		return errClaimGone
	case otherComesFirst && !newest.Created.Before(c.Profile.Created):
		return fmt.Errorf("%w: another phone has started a backup in this drive", ErrMoved)
	}

	greatest, err := c.greatestClaim(ctx)
	switch {
	case err != nil:
		return err
	case greatest > c.Claim:
		return errRestoredElsewhere
	case !claimExists:
		return errClaimGone
	}
	return nil
}

var (
	errClaimGone         = fmt.Errorf("%w: this phone's backup was deleted, or this is a different drive", ErrNoBackup)
	errRestoredElsewhere = fmt.Errorf("%w: another phone has restored this backup", ErrMoved)
)

// position orders snapshots across phones. A snapshot with a greater claim is newer, regardless of the clocks.
type position struct {
	Claim claim     `json:"claim"`
	Order time.Time `json:"order"` // see [snapshot.Snapshot.Order]
	Time  time.Time `json:"time"`
}

// noNewBackup tells [call.saveEntry] to keep the snapshot that the note already records.
var noNewBackup position

func positionOf(s *snapshot.Snapshot) position {
	return position{Claim: claimOf(s), Order: s.Order().UTC(), Time: s.Time.UTC()}
}

func (p position) after(other position) bool {
	if p.Claim != other.Claim {
		return p.Claim > other.Claim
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
