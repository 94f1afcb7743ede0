package bucket

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// Expired is an object that a lifecycle rule has expired.
type Expired struct {
	Key  string
	Size int64
}

// digestSize is the length of a record in an [ExpiryLog], in bytes.
const digestSize = 8

func (e Expired) digest() uint64 {
	sum := sha256.Sum256(fmt.Append(nil, e.Size, " ", e.Key))
	return binary.BigEndian.Uint64(sum[:])
}

// ExpiryLog is the directory in which the gateway tells a bucket's next backup which objects have expired as a matter of routine,
// and are therefore no mass deletion. Each day has a file with their digests. Losing one only causes a needless warning.
type ExpiryLog struct{ Dir string }

func dayOf(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// Add records objects that expire at the time now.
func (l ExpiryLog) Add(objects []Expired, now time.Time) error {
	var records []byte
	for _, o := range objects {
		records = binary.BigEndian.AppendUint64(records, o.digest())
	}

	if err := os.MkdirAll(l.Dir, 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(l.Dir, dayOf(now)), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(records)
	return errors.Join(err, f.Close())
}

func (l ExpiryLog) days() ([]os.DirEntry, error) {
	days, err := os.ReadDir(l.Dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return days, err
}

// IsEmpty reports whether nothing has expired lately.
func (l ExpiryLog) IsEmpty() bool {
	days, _ := l.days() // [ExpiryLog.Read] reports the error
	return len(days) == 0
}

// Read returns the recorded objects.
func (l ExpiryLog) Read() (set ExpiredSet, err error) {
	days, err := l.days()
	if err != nil {
		return nil, err
	}
	for _, day := range days {
		records, err := os.ReadFile(filepath.Join(l.Dir, day.Name()))
		if err != nil {
			return nil, err
		}
		for ; len(records) >= digestSize; records = records[digestSize:] {
			set = append(set, binary.BigEndian.Uint64(records))
		}
	}
	slices.Sort(set)
	return set, nil
}

// Prune forgets what a complete backup that started at the given time has seen. It keeps a day more, because an object is recorded
// before it is deleted.
func (l ExpiryLog) Prune(started time.Time) error {
	days, err := l.days()
	for _, day := range days {
		if day.Name() < dayOf(started.AddDate(0, 0, -1)) {
			err = errors.Join(err, os.Remove(filepath.Join(l.Dir, day.Name())))
		}
	}
	return err
}

// ExpiredSet holds the sorted digests of an [ExpiryLog].
type ExpiredSet []uint64

// Has reports whether the set has the object with the given path in a snapshot, and the given size.
func (s ExpiredSet) Has(name string, size int64) bool {
	key, _ := keyOf(name)
	_, found := slices.BinarySearch(s, Expired{Key: key, Size: size}.digest())
	return found
}
