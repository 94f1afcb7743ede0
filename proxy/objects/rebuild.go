package objects

import (
	"strconv"
	"sync"
)

// Rebuild tracks how far a takeover has got with updating the index from the backend. The zero value is ready to use, and
// it is safe for concurrent use.
type Rebuild struct {
	mu       sync.Mutex
	listed   int64
	done     int64
	fraction float64 // of all possible names that the listing has passed
	expected int64   // the estimated total of a listing in several sections, whose position says nothing
}

// Progress returns the number of files that the index has caught up with, and the number of all files. The latter is an
// estimate until the listing is complete. Both are 0 if no file has been listed, or the index needs no update.
func (r *Rebuild) Progress() (done, total int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.fraction == 0 || r.expected > 0 {
		return r.done, max(r.listed, r.expected)
	}
	return r.done, int64(float64(r.listed) / r.fraction)
}

// addListed counts a listed file, given its name within the store's folder. Because the listing is sorted and the names are
// uniformly distributed hashes, the name also tells how much of the listing is over, which saves counting the files first.
func (r *Rebuild) addListed(name string) {
	// The name starts with "A/B/", and the hash is in base 32.
	const hashStart, digits, values = len("A/B/"), 4, 32 * 32 * 32 * 32

	r.mu.Lock()
	defer r.mu.Unlock()
	r.listed++
	if len(name) < hashStart+digits || name[1] != '/' {
		return
	}
	if position, err := strconv.ParseUint(name[hashStart:][:digits], 32, 32); err == nil {
		r.fraction = float64(position+1) / values
	}
}

// endListing records that all files have been listed.
func (r *Rebuild) endListing() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fraction = 1
	r.expected = 0
}

// expect records how many more files will probably be listed.
func (r *Rebuild) expect(files int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expected = r.listed + files
}

// reset prepares r for another attempt.
func (r *Rebuild) reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.listed = 0
	r.done = 0
	r.fraction = 0
	r.expected = 0
}

// addDone counts listed files that need no more work.
func (r *Rebuild) addDone(files int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.done += int64(files)
}
