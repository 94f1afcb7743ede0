package proxy

import (
	"errors"
	"net/http"
	"strings"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/objectlock"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

// ownerTurnsOnLock ends the refusals that only the owner can resolve.
const ownerTurnsOnLock = "Only the gateway's owner can turn on Object Lock for a bucket."

var (
	errNoObjectLock = s3.ErrInvalidRequest.WithMessage("Bucket is missing ObjectLockConfiguration. %s", ownerTurnsOnLock)
	errRetained     = s3.ErrAccessDenied.WithMessage("Access Denied because object protected by object lock.")
	errHeld         = s3.ErrAccessDenied.WithMessage("Access Denied because object protected by a legal hold.")
)

// bypassesGovernance reports whether the client asks to bypass governance retention, and has the right to.
func (rq *request) bypassesGovernance() bool {
	return rq.accessKey.mayBypass() && strings.EqualFold(rq.Header.Get("X-Amz-Bypass-Governance-Retention"), "true")
}

// mayBypass reports whether the key may bypass governance retention, lift legal holds and weaken a default retention.
func (k *AccessKey) mayBypass() bool { return k.Rights == "bypass" }

// checkRequestedLock refuses a CreateBucket that asks for Object Lock, unless the bucket exists and has it.
func checkRequestedLock(rq *request) error {
	switch strings.ToLower(rq.Header.Get("X-Amz-Bucket-Object-Lock-Enabled")) {
	case "", "false":
		return nil
	case "true":
	default:
		return s3.ErrInvalidArgument.WithMessage("The header x-amz-bucket-object-lock-enabled must be true or false.")
	}

	b, err := rq.store.Bucket(rq.bucket)
	if errors.Is(err, index.ErrNoBucket) || (err == nil && !b.Options.ObjectLock) {
		return s3.ErrAccessDenied.WithMessage(ownerTurnsOnLock)
	}
	return err
}

func (e *Endpoint) getLockConfiguration(w http.ResponseWriter, rq *request) error {
	if !rq.bucketSettings.Options.ObjectLock {
		return s3.ErrNoLockConfiguration
	}
	return writeXML(w, http.StatusOK, s3.NewLockConfiguration(rq.bucketSettings.DefaultRetention))
}

// putLockConfiguration lets any writer set or extend the default retention. At Amazon, changing it is a permission of its own, and
// a stolen key that could remove it would leave all later versions unlocked.
func (e *Endpoint) putLockConfiguration(_ http.ResponseWriter, rq *request) error {
	var in s3.LockConfiguration
	if err := readXML(rq, &in); err != nil {
		return err
	}
	retention, err := in.Parse()
	if err != nil {
		return err
	}

	err = rq.store.SetDefaultRetention(rq.Context(), rq.bucket, retention, rq.accessKey.mayBypass())
	switch {
	case errors.Is(err, objects.ErrNoObjectLock):
		return s3.ErrBucketState.WithMessage(ownerTurnsOnLock)
	case errors.Is(err, objects.ErrDefaultWeakened):
		return s3.ErrAccessDenied.WithMessage("Only an access key that may bypass governance can shorten or remove the default retention, " +
			"or change its mode.")
	}
	return err
}

// findLock returns the lock of the requested version.
func findLock(h http.Header, rq *request) (objectlock.Lock, error) {
	if !rq.bucketSettings.Options.ObjectLock {
		return objectlock.Lock{}, errNoObjectLock
	}
	v, err := findRequested(h, rq)
	if err != nil {
		return objectlock.Lock{}, err
	}
	return objectlock.Of(v.Object.Headers), nil
}

func (e *Endpoint) getRetention(w http.ResponseWriter, rq *request) error {
	l, err := findLock(w.Header(), rq)
	if err != nil {
		return err
	}
	if l.Mode == "" {
		return s3.ErrNoObjectLock
	}
	return writeXML(w, http.StatusOK, s3.NewRetention(l.Retention))
}

func (e *Endpoint) getLegalHold(w http.ResponseWriter, rq *request) error {
	l, err := findLock(w.Header(), rq)
	if err != nil {
		return err
	}
	if l.Hold == "" {
		return s3.ErrNoObjectLock
	}
	return writeXML(w, http.StatusOK, s3.LegalHold{XMLName: xmlName("LegalHold"), Status: l.Hold})
}

func (e *Endpoint) putRetention(w http.ResponseWriter, rq *request) error {
	var in s3.Retention
	if err := readXML(rq, &in); err != nil {
		return err
	}
	next, err := in.Parse(time.Now())
	if err != nil {
		return err
	}

	return changeLock(w.Header(), rq, func(l *objectlock.Lock) error {
		err := l.CheckChange(next, time.Now(), rq.bypassesGovernance())
		l.Retention = next
		return err
	})
}

// putLegalHold lets any writer place a hold. Lifting one needs more, or the hold would not stop a stolen key.
func (e *Endpoint) putLegalHold(w http.ResponseWriter, rq *request) error {
	var in s3.LegalHold
	if err := readXML(rq, &in); err != nil {
		return err
	}
	if err := in.Check(); err != nil {
		return err
	}

	return changeLock(w.Header(), rq, func(l *objectlock.Lock) error {
		if l.Hold == objectlock.On && in.Status == objectlock.Off && !rq.accessKey.mayBypass() {
			return s3.ErrAccessDenied.WithMessage("Only an access key that may bypass governance can lift a legal hold.")
		}
		l.Hold = in.Status
		return nil
	})
}

// changeLock applies change to the lock of the requested version.
func changeLock(h http.Header, rq *request, change func(*objectlock.Lock) error) error {
	if !rq.bucketSettings.Options.ObjectLock {
		return errNoObjectLock
	}
	findObject := func() (*objects.Version, error) { return findRequested(h, rq) }
	return readWithRetry(rq, findObject, func(v *objects.Version) error {
		setVersionHeader(h, v)
		return rq.store.SetLock(rq.Context(), v, change)
	})
}
