package endpoint

import (
	"context"
	"errors"

	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/proxy/objects"
)

// CheckRequest requests a check of the S3 gateway's objects.
type CheckRequest struct {
	Read   bool `json:"read"`    // verify their content, too
	GiveUp bool `json:"give_up"` // delete the objects that are lost, and foreign files
}

// Damage is the result of a [CheckRequest]. Each list is limited to 100 names.
type Damage struct {
	Lost    []string `json:"lost"`    // such as "s3://bucket/key"
	Foreign []string `json:"foreign"` // files at the target that belong to no object
}

// Check verifies the objects of the gateway.
func (runner *Runner) Check(ctx context.Context, q CheckRequest) (Damage, error) {
	e, err := runner.current()
	if err != nil {
		return Damage{}, err
	}
	var read objects.Subset
	if q.Read {
		read = objects.All
	}

	damage, err := e.Check(ctx, read, q.GiveUp)
	result := Damage{Foreign: damage.Foreign}
	for _, name := range damage.Lost {
		result.Lost = append(result.Lost, name.String())
	}
	return result, err
}

// endpointAt returns the running gateway if it uses the named target, and nil otherwise.
func (runner *Runner) endpointAt(target string) *instance {
	if e, err := runner.current(); err == nil && e.target.Name == target {
		return e
	}
	return nil
}

// Size implements [machine.EndpointObjects]. It returns the bytes of all S3 objects at a target, or 0 if the gateway of this
// machine does not use the target.
func (runner *Runner) Size(ctx context.Context, target string) (int64, error) {
	e := runner.endpointAt(target)
	if e == nil {
		return 0, nil
	}

	read, err := e.measure(ctx, objects.All)
	if errors.Is(err, objects.ErrEpochEnded) {
		// Leave the check to the machine that owns the objects.
		return 0, nil
	}
	return read.Bytes, err
}

// Read reads and verifies the selected S3 objects on a target, for the periodic integrity check. It implements
// [machine.EndpointObjects].
func (runner *Runner) Read(
	ctx context.Context, target string, selects func(uint32) bool,
) (machine.ObjectCheckResult, error) {
	e := runner.endpointAt(target)
	if e == nil {
		return machine.ObjectCheckResult{}, errors.New("the gateway has stopped")
	}
	read, err := e.measure(ctx, selects)
	if err != nil {
		return read, err
	}

	const giveUp = false
	damage, err := e.Check(ctx, selects, giveUp)
	read.Intact = len(damage.Lost)+len(damage.Foreign) == 0
	return read, err
}

// measure counts the selected versions and their bytes.
func (i *instance) measure(ctx context.Context, selects objects.Subset) (read machine.ObjectCheckResult, err error) {
	err = i.WithStore(ctx, func(_ context.Context, s *objects.Store) (err error) {
		read.Versions, read.Bytes, err = s.Size(selects)
		return err
	})
	if errors.Is(err, objects.ErrFormat1) {
		err = errhint.Advise(err, hintOf(err)) // the periodic check does not know the store's errors
	}
	return read, err
}
