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

// claim is the name of an object in the folder claimsFolder of a repository. The phone with the greatest claim owns the
// backup. Each snapshot has the claim of its phone as its host. See backup/FORMAT.md.
//
// A claim has the form NUMBER-RANDOM, and each takeover increases the number. The number has a fixed width, so claims
// can be compared as strings.
type claim string

const (
	claimsFolder = "phones/"
	claimDigits  = 8
)

var claimPattern = regexp.MustCompile(`^[0-9]{8}-[0-9a-f]{16}$`)

func (c claim) valid() bool { return claimPattern.MatchString(string(c)) }

// next returns a new claim that is greater than c, which is valid or empty.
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

// claimOf returns the claim of the phone that has made s, or "" if a computer has made s.
func claimOf(s *snapshot.Snapshot) claim {
	if c := claim(s.Host); c.valid() && s.Source == source {
		return c
	}
	return ""
}

func (c *call) claimsPrefix() string { return keyring.Folder(c.Profile.Repository) + claimsFolder }

// greatestClaim returns the greatest claim in the drive, or "". It also looks at the snapshots, because the drive may
// list them before their claim.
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

	// Counted contains the snapshots that no tombstone names.
	for _, s := range listing.Counted {
		greatest = max(greatest, claimOf(s))
	}
	return greatest, nil
}

// takeOver makes this phone the owner of the backup. It creates a claim above all claims in the drive and in the
// account's note, and writes it to both. The caller saves the state.
func (c *call) takeOver(ctx context.Context) error {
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

	if err := c.put(ctx, c.claimsPrefix()+string(c.Claim), "\n"); err != nil {
		return err
	}

	// Postpone the first upkeep. For an hour, the drive may list only a part of the old phone's last backup, and the
	// upkeep would take this for damage.
	c.Maintained = time.Now()
	return c.saveEntry(ctx, n, noNewBackup)
}

// checkOwner returns [ErrMoved] or [ErrNoBackup] unless the drive shows that this phone owns the backup.
//
// The phone owns the backup while its claim exists, no claim is greater, and the drive has no newer repository.
func (c *call) checkOwner(ctx context.Context) error {
	newest, err := c.newestProfile(ctx)
	if errors.Is(err, keyring.ErrNotSetUp) {
		return errClaimGone
	}
	if err != nil {
		return err
	}

	// A late listing may still show a claim that was deleted, so the claim is read.
	_, claimExists, err := c.get(ctx, c.claimsPrefix()+string(c.Claim))
	if err != nil {
		return err
	}

	// newestProfile returns another repository if that is newer, but also if the profile of this phone's repository is
	// lost. So the times of their creation decide.
	otherComesFirst := newest.Repository != c.Profile.Repository
	switch {
	case otherComesFirst && !claimExists:
		return errClaimGone
	case otherComesFirst && !newest.Created.Before(c.Profile.Created):
		return fmt.Errorf("%w: another phone has begun a backup in this drive", ErrMoved)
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
	errClaimGone         = fmt.Errorf("%w: the backup of this phone was deleted, or this is another drive", ErrNoBackup)
	errRestoredElsewhere = fmt.Errorf("%w: another phone has restored this backup", ErrMoved)
)

// position orders the backups of all phones. A backup of a greater claim is newer, whatever the clocks say.
type position struct {
	Claim claim     `json:"claim"`
	Order time.Time `json:"order"` // see [snapshot.Snapshot.Order]
	Time  time.Time `json:"time"`
}

// noNewBackup makes [call.saveEntry] keep the backup that the note names already.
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

// put writes a small object.
func (c *call) put(ctx context.Context, name, text string) error {
	_, err := c.backend.Put(ctx, name, strings.NewReader(text), int64(len(text)), upstream.PutOptions{})
	return err
}

// get reads the beginning of a small object.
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
