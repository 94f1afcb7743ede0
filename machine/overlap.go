package machine

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/upstream"
)

// Overlap says how a place relates to the storage of a target.
type Overlap int

// The results of [Target.Overlap].
const (
	MaybeSame Overlap = iota // the place is either the target or a copy of it
	Same                     // the place is the target, under another address
	Inside                   // the place is a folder in the target
	Separate
)

// overlapTimeout limits the wait for a target that may be gone.
const overlapTimeout = 30 * time.Second

// Overlap tests whether c, which has been initialized, is the same storage as t. Comparing addresses cannot tell, because a
// server may have several names. So it writes an object to c, and looks for it on t.
func (t *Target) Overlap(ctx context.Context, c config.Target) Overlap {
	limited, cancel := context.WithTimeout(ctx, overlapTimeout)
	defer cancel()
	overlap, err := t.testOverlap(limited, c)
	if err != nil {
		t.Machine.Log.Info("the comparison of two targets was incomplete", zap.String("target", t.Name), zap.Error(err))
	}
	return overlap
}

// testOverlap implements [Target.Overlap]. Its result is valid even if there is an error.
func (t *Target) testOverlap(ctx context.Context, c config.Target) (Overlap, error) {
	resolved, err := (&config.Settings{Targets: []config.Target{c}}).Completed(filepath.Dir(t.Machine.File))
	if err != nil {
		return MaybeSame, err
	}
	c = resolved.Targets[0]
	b, err := OpenBackend(ctx, c)
	if err != nil {
		return MaybeSame, err
	}
	defer b.Close()

	// Different IDs are proof enough that the two are not the same.
	overlap := MaybeSame
	if id, err := keyring.LoadTarget(ctx, b); err == nil && id != t.State().ID && t.State().ID != zeroID {
		overlap = Separate
	}

	marker := probePrefix + strings.ToLower(rand.Text())
	if _, err := b.Put(ctx, marker, strings.NewReader(marker), int64(len(marker)), upstream.PutOptions{Reserve: true}); err != nil {
		return overlap, err
	}

	_, err = t.backend.Head(ctx, marker)
	isAbsent := errors.Is(err, upstream.ErrNotExist) && !errors.Is(err, upstream.ErrUnavailable)
	mayBeHidden := b.EventuallyConsistent() || t.backend.EventuallyConsistent() || t.onShare()
	switch {
	case err == nil:
		overlap = Same
	case !isAbsent:
		// t is offline or failing.
	case t.hasInSubfolder(ctx, c, marker):
		overlap = Inside
	case !mayBeHidden:
		overlap = Separate
	}
	return overlap, b.Delete(ctx, marker)
}

// hasInSubfolder reports whether t has the named object of c in a folder. The path of that folder would be the end of c's.
func (t *Target) hasInSubfolder(ctx context.Context, c config.Target, name string) bool {
	at, _ := c.Location() // c has been opened
	folders := strings.FieldsFunc(at.Prefix+filepath.ToSlash(at.Path), func(r rune) bool { return r == '/' || r == ':' })
	for i := range folders {
		if _, err := t.backend.Head(ctx, strings.Join(folders[i:], "/")+"/"+name); err == nil {
			return true
		}
	}
	return false
}

// onShare reports whether t is a folder on a network or FUSE mount, which may cache what it has listed.
func (t *Target) onShare() bool { return t.URL == "" && t.Disk == "" && config.OnShare(t.Path) }

// SameStorageError returns the error for a place that has turned out to be t under another address.
func (t *Target) SameStorageError() error {
	return errhint.Advise(fmt.Errorf("this is already the target %q, under another address", t.Name),
		advice.Say("Choose another place.").Do("Or change its address in the settings", action.EditSettings))
}
