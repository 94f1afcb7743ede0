package endpoint

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"coffer/internal/errhint"
	"coffer/internal/jsonkeep"
	"coffer/internal/sleep"
	"coffer/internal/statefile"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
)

// ErrOtherEndpoint means that another S3 gateway stores its objects at the target, or may still do so.
var ErrOtherEndpoint = errors.New("another computer's S3 gateway uses this target")

// takeoverDelay is how long a gateway waits after taking over from a process that may still be running, so that the
// process can notice and finish its last writes.
const takeoverDelay = 20 * time.Second

// claimsFolder holds the claims on a target, each named after the repository whose key encrypts it.
const claimsFolder = "endpoint/"

// claimFormat is the version of proxy/FORMAT.md.
const claimFormat = 4

// claim is an ownership record that identifies the only process allowed to write S3 objects to a target. See
// proxy/FORMAT.md.
type claim struct {
	Format  int    `json:"format"`
	Number  uint64 `json:"number"` // of the epoch; it grows with each claim
	ID      string `json:"id"`     // random
	Machine string `json:"machine"`
	Host    string `json:"host"`

	From  seal.ID                `json:"from,omitzero"`  // the objects are an unfinished copy of those of this repository
	Moved machine.ObjectLocation `json:"moved,omitzero"` // the objects are there now
}

// localClaim is the newest claim that this machine has seen or made, as saved in the state directory.
type localClaim struct {
	claim
	Self      string `json:"self"`  // the random ID of this machine, which its clones share
	First     uint64 `json:"first"` // all claims from this number on were made here; 0: the newest is from elsewhere
	LockScope string `json:"scope"` // see [NewOwner]; "" until the previous process is known to have stopped
	Ended     bool   `json:"ended"` // the process that made the claim has stopped
}

// Owner acquires and confirms one process's exclusive right to write the S3 objects on a target.
type Owner struct {
	target        *machine.Target
	id, lockScope string
	from          seal.ID                   // see [claim]
	keys          atomic.Pointer[seal.Keys] // nil until they are known; then they never change

	// sem guards the claim. It is a semaphore rather than a mutex so that waiters can give up during a long
	// takeover.
	sem  *semaphore.Weighted
	file statefile.File[localClaim] // its Path is "" until this process has made a claim

	// Under the claim with the number waitNumber, the previous process may write until waitEnds.
	waitNumber uint64
	waitEnds   time.Time
}

// NewOwner returns a handle for becoming the only writer of the S3 objects on t. It does not contact the target;
// [Owner.Epoch] does.
//
// lockScope identifies an exclusive lock that this process holds, or is empty. If the previous writer held the same
// lock, it must have exited, so there is no need to wait for it.
func NewOwner(t *machine.Target, lockScope string) *Owner {
	return &Owner{target: t, id: rand.Text(), lockScope: cmp.Or(lockScope, rand.Text()),
		sem: semaphore.NewWeighted(1)}
}

// Keys returns the encryption keys of the gateway's objects. It caches the first successful result of [CachedKeys],
// so the keys stay the same even if the objects are later moved to another repository.
func (o *Owner) Keys() (*seal.Keys, error) {
	if keys := o.keys.Load(); keys != nil {
		return keys, nil
	}
	keys, err := CachedKeys(o.target)
	if err != nil {
		return nil, err
	}
	o.keys.CompareAndSwap(nil, keys)
	return o.keys.Load(), nil
}

// readClaims reads the ownership records of this gateway's objects, from both the target and the local state
// directory. It first resolves the encryption keys if they are not known yet.
func (o *Owner) readClaims(ctx context.Context) (*claimState, error) {
	if o.keys.Load() == nil {
		if _, err := ResolveKeys(ctx, o.target); err != nil {
			return nil, err
		}
	}
	keys, err := o.Keys()
	if err != nil {
		return nil, err
	}
	return readClaimsOf(ctx, o.target, keys)
}

// Epoch ensures that this process is the only writer of the S3 objects, by storing or confirming an ownership record on
// the target. The first call takes over from the previous process, even one on a clone of this machine. It waits if
// that process may still be writing.
//
// Each new record starts a numbered period, called an epoch. The first result is the epoch since which only this
// machine has written. The second is the current epoch.
//
// The error is [ErrOtherEndpoint] if another machine owns the objects or a clone has since taken over. It is [ErrMoved]
// if the objects have moved away, and [ErrUnfinishedCopy] if they have only partly arrived.
//
// A full or read-only target may still hold this machine's earlier record. Epoch then returns valid epochs along with
// the error, and the objects are safe to read.
func (o *Owner) Epoch(ctx context.Context) (first, number uint64, err error) {
	for {
		var wait time.Duration
		first, number, err = o.claim(ctx, &wait)
		if wait <= 0 {
			return first, number, err
		}
		if !sleep.For(ctx, wait) {
			return 0, 0, fmt.Errorf("%s: %w until it has noticed this one", o.target.Name, ErrOtherEndpoint)
		}
	}
}

// Claim is like [Owner.Epoch], but does not wait for the previous process, so it does not entitle the caller to write.
func (o *Owner) Claim(ctx context.Context) (first, number uint64, err error) {
	return o.claim(ctx, new(time.Duration))
}

// claim implements [Owner.Claim], and sets wait if the previous process may still be writing.
func (o *Owner) claim(ctx context.Context, wait *time.Duration) (first, number uint64, err error) {
	if err := o.sem.Acquire(ctx, 1); err != nil {
		return 0, 0, err
	}
	defer o.sem.Release(1)

	// Each iteration rereads the claims and takes one step towards storing this process's claim on the target. The
	// loop is bounded in case the target keeps losing it.
	for range 10 {
		c, err := o.readClaims(ctx)
		if err != nil {
			return 0, 0, err
		}

		switch local := &c.local; {
		case local.moved() && (local.foreign() || c.stored == local.claim):
			// If this machine committed the move but the target lacks that claim, a case below stores it first.
			return 0, 0, fmt.Errorf("%s: %w", o.target.Name, ErrMoved)
		case local.foreign() && (o.file.Path != "" || local.Machine != local.Self):
			// The claim is from another machine, or from a clone that has taken over after this process.
			return 0, 0, c.otherEndpointError()
		case c.stored != local.claim && local.Number > 0:
			// The target lacks the newest claim.
			err = c.put(ctx)
		case local.ID != o.id:
			// This process has no claim yet, so it takes over. Only the destination of a move accepts copies.
			if o.from == zeroID {
				if err := c.refuseUnfinishedCopy(ctx); err != nil {
					return 0, 0, err
				}
			}

			// If there was no earlier process, or if it has stopped, there is no need for the pause below.
			if local.Number == 0 || local.Ended {
				local.LockScope = o.lockScope
			}
			o.file = c.file
			err = c.acquire(ctx, claim{ID: o.id, From: o.from})
		case local.LockScope != o.lockScope:
			// The claim is stored, but the previous process may still be writing.
			if *wait = o.remainingWait(local.Number); *wait > 0 {
				return local.First, local.Number, nil
			}
			local.LockScope = o.lockScope
			err = c.saveLocal()
		default:
			return local.First, local.Number, nil
		}

		if machine.IsWriteRefused(err) && c.allowsReading() {
			return c.local.First, c.local.Number, err
		}
		if err != nil && !errors.Is(err, upstream.ErrExists) { // ErrExists: another process was faster
			return 0, 0, err
		}
	}
	return 0, 0, fmt.Errorf("%s did not store the S3 gateway's claim: %w", o.target.Name, upstream.ErrUnavailable)
}

// remainingWait returns what is left of takeoverDelay, which starts with the first call for a claim. The caller must hold o.sem.
func (o *Owner) remainingWait(number uint64) time.Duration {
	if o.waitNumber != number {
		o.waitNumber = number
		o.waitEnds = time.Now().Add(takeoverDelay)
	}
	return time.Until(o.waitEnds)
}

// Release records that this process has stopped writing, so that the next one need not wait, even after a reboot.
func (o *Owner) Release() error {
	if err := o.sem.Acquire(context.Background(), 1); err != nil {
		return err
	}
	defer o.sem.Release(1)

	if o.file.Path == "" {
		return nil
	}
	local, err := o.file.Read()
	hadTarget := err == nil && local.ID == o.id && local.LockScope == o.lockScope
	if !hadTarget {
		return nil
	}
	local.Ended = true
	return o.file.Write(local)
}

// CheckOwner checks that this machine may serve the S3 objects on t. It returns [ErrOtherEndpoint] if another machine,
// even a clone of this one, owns them. It returns [ErrMoved] if they have moved away, and [ErrUnfinishedCopy] if a move
// to t is unfinished.
func CheckOwner(ctx context.Context, t *machine.Target) error {
	return ifForeign(ctx, t, (*claimState).otherEndpointError)
}

// TakeOver claims the S3 objects on t for this machine if another machine or a clone owns them, which makes the other
// gateway stop. Like [CheckOwner], it fails if the objects have moved away or a move to t is unfinished.
func TakeOver(ctx context.Context, t *machine.Target) error {
	putErr := ifForeign(ctx, t, func(c *claimState) error { return c.acquire(ctx, claim{ID: rand.Text()}) })
	if !errors.Is(putErr, upstream.ErrExists) {
		return putErr
	}

	// Another process has stored a claim first. That may be this machine's service, which uploads the new claim as soon
	// as it finds it in the state directory.
	c, err := readClaims(ctx, t)
	switch {
	case err != nil:
		return err
	case c.local.foreign():
		return c.otherEndpointError()
	case c.stored.Number < c.local.First:
		return putErr
	}
	return nil
}

// ifForeign calls the function do if another machine, or a clone of this machine, owns the S3 objects on t. It fails
// without calling do if the objects have moved away or are an unfinished copy.
func ifForeign(ctx context.Context, t *machine.Target, do func(*claimState) error) error {
	c, err := readClaims(ctx, t)
	if err != nil {
		return err
	}
	if err := c.refuseUnfinishedCopy(ctx); err != nil {
		return err
	}

	switch {
	case c.local.moved():
		return fmt.Errorf("%s: %w", t.Name, ErrMoved)
	case !c.local.foreign():
		return nil
	}
	return do(c)
}

// foreign reports whether another machine owns the S3 objects. A clone of this machine counts as another machine.
func (c *localClaim) foreign() bool { return c.Number > 0 && c.First == 0 }

// moved reports whether the claim says that the objects are at another location now.
func (c claim) moved() bool { return c.Moved != machine.ObjectLocation{} }

// claimState pairs the claim stored on a target with the one that this machine has saved locally.
type claimState struct {
	target      *machine.Target
	keys        *seal.Keys
	name        string
	file        statefile.File[localClaim]
	stored      claim               // zero if it is missing or fails authentication
	ifUnchanged upstream.PutOptions // the condition that the stored object is still the same
	local       localClaim
}

// allowsReading reports whether the S3 objects are safe to read on a target that rejects writes. They are if the target
// still names this machine as their owner, unless they have moved away or are an unfinished copy.
func (c *claimState) allowsReading() bool {
	k := c.local
	return k.First > 0 && c.stored.Number >= k.First && k.From == zeroID && !k.moved()
}

// readClaims reads the claim (ownership record) for the S3 gateway's objects on t. It returns both the copy stored
// on the target and this machine's local copy.
func readClaims(ctx context.Context, t *machine.Target) (*claimState, error) {
	keys, err := ResolveKeys(ctx, t)
	if err != nil {
		return nil, err
	}
	return readClaimsOf(ctx, t, keys)
}

// claimsOf returns a handle for the ownership records of the S3 objects encrypted with keys. It does not read the
// records.
func claimsOf(t *machine.Target, keys *seal.Keys) *claimState {
	id := keys.RepositoryID()
	return &claimState{target: t, keys: keys, name: claimsFolder + id.String(), file: claimFile(t.Machine, id)}
}

// claimFile returns the file of the locally saved claim for a repository.
func claimFile(m *machine.Machine, repository seal.ID) statefile.File[localClaim] {
	return statefile.JSON[localClaim](filepath.Join(m.Settings.StateDir, "endpoint-"+repository.String()))
}

// readClaimsOf finds out who owns the S3 objects that are encrypted with keys. It reads the ownership record on t and
// this machine's saved copy. It updates the saved copy to match, unless that copy is newer.
func readClaimsOf(ctx context.Context, t *machine.Target, keys *seal.Keys) (*claimState, error) {
	c := claimsOf(t, keys)
	if err := c.get(ctx); err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}

	var err error
	c.local, err = c.file.Read()
	if err != nil && !errors.Is(err, statefile.ErrDamaged) {
		return nil, err
	}

	// Without a readable file, this machine knows no claim, and needs a new ID.
	c.local.Self = cmp.Or(c.local.Self, rand.Text())

	if c.stored.Number < c.local.Number || c.stored == c.local.claim {
		return c, nil
	}
	c.local = localClaim{claim: c.stored, Self: c.local.Self}
	return c, c.saveLocal()
}

// get reads the ownership record from the target into c.stored. It also remembers the version, so that a later write
// can detect concurrent changes. A missing, damaged or forged record is not an error and leaves c.stored zero.
func (c *claimState) get(ctx context.Context) error {
	body, info, err := c.target.Backend().Get(ctx, c.name, 0, 4096)
	c.ifUnchanged.IfAbsent = errors.Is(err, upstream.ErrNotExist)
	if c.ifUnchanged.IfAbsent || errors.Is(err, upstream.ErrDamaged) {
		return nil
	}
	if err != nil {
		return err
	}
	defer body.Close()

	c.ifUnchanged.IfMatch = info.ETag
	sealed, err := io.ReadAll(body)
	plain, openErr := c.keys.Open(c.name, sealed)

	// Check the format first, because a newer claim's other fields may have different types.
	if errors.Is(openErr, seal.ErrVersion) || jsonkeep.Version(plain, "format") > claimFormat {
		return errhint.Reword(keyring.ErrVersion, "the objects of the S3 gateway need a newer coffer")
	}

	// Report a failed read. If the read succeeded, err is nil and the invalid claim is ignored.
	if openErr != nil {
		return err
	}
	return json.Unmarshal(plain, &c.stored)
}

// acquire makes this machine the owner of the S3 objects by writing the given ownership record. It ensures that the record
// has a higher number than the previous one. It saves the record locally first, so that the machine still recognizes it
// after a crash.
func (c *claimState) acquire(ctx context.Context, next claim) error {
	k := &c.local
	next.Format = claimFormat
	next.Number = max(next.Number, k.Number+1)
	next.Machine = k.Self
	next.Host = c.target.Machine.Settings.Host
	k.claim = next
	k.First = cmp.Or(k.First, k.Number)
	k.Ended = false
	if err := c.saveLocal(); err != nil {
		return err
	}
	return c.put(ctx)
}

// put uploads the local ownership record to the target. On a full disk it may use the emergency reserve, because the
// gateway must own the objects before it can delete any to make room.
func (c *claimState) put(ctx context.Context) error {
	plain, _ := json.Marshal(c.local.claim) // never fails for this type
	sealed := c.keys.Seal(c.name, plain)
	opts := c.ifUnchanged
	opts.Reserve = true
	_, err := c.target.Backend().Put(ctx, c.name, bytes.NewReader(sealed), int64(len(sealed)), opts)
	return err
}

// saveLocal writes c.local, the last known ownership record of the S3 objects, to the state directory.
func (c *claimState) saveLocal() error {
	return c.file.Write(c.local)
}

// otherEndpointError returns the [ErrOtherEndpoint] for the host that owns the S3 objects.
func (c *claimState) otherEndpointError() error {
	return &ownedError{target: c.target.Name, host: c.local.Host}
}

// ownedError is an [ErrOtherEndpoint] that names the other machine.
type ownedError struct{ target, host string }

func (e *ownedError) Error() string {
	return fmt.Sprintf("%s: %v: %q", e.target, ErrOtherEndpoint, e.host)
}

func (e *ownedError) Unwrap() error { return ErrOtherEndpoint }
