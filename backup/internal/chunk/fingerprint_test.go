package chunk_test

import (
	"crypto/sha256"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/test/need"
	"coffer/test/testfiles"
)

// random returns n bytes that depend only on the seed.
func random(seed uint64, n int) []byte {
	b := make([]byte, n)
	r := rand.New(rand.NewPCG(seed, 0))
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

// storedSizes returns the sizes of the packs that the backend sees for a file.
func storedSizes(tb testing.TB, data []byte, secret string) (sizes []int) {
	const packSize = 64 << 10
	params := chunk.Params{Min: 1 << 10, Normal: 4 << 10, Max: 16 << 10, Candidate: 4, Short: 9, Long: 6}
	c, err := chunk.NewCutter(params, sha256.Sum256([]byte(secret)))
	testfiles.Must(tb, err)
	fill, footer := 0, 100
	for len(data) > 0 {
		n := c.Cut(data)
		data = data[n:]
		if fill > 0 && fill+footer+n > packSize {
			sizes = append(sizes, pack.Padded(fill+footer))
			fill, footer = 0, 100
		}
		fill, footer = fill+n, footer+44
	}
	return append(sizes, pack.Padded(fill+footer))
}

// guess returns which of the known files has sizes most similar to the observed ones.
func guess(samples [2][][]int, seen []int) int {
	best, which := math.MaxInt, 0
	for file, list := range samples {
		for _, sample := range list {
			d := 0
			for i := range max(len(sample), len(seen)) {
				var a, b int
				if i < len(sample) {
					a = sample[i]
				}
				if i < len(seen) {
					b = seen[i]
				}
				d += max(a-b, b-a)
			}
			if d < best {
				best, which = d, file
			}
		}
	}
	return which
}

// An attacker has two files of the same length, and sees the sizes of their packs under many other
// keys. This does not tell which file was stored. The test also checks that the attack works if the
// secret is known.
func TestFingerprint(t *testing.T) {
	need.Slow(t)
	const samples, trials = 60, 200
	files := [2][]byte{random(1, 700_000), random(2, 700_000)}
	for _, known := range []bool{true, false} {
		secret := func(n int) string {
			if known {
				return "the same"
			}
			return fmt.Sprint(n)
		}
		var seen [2][][]int
		for file := range files {
			for i := range samples {
				seen[file] = append(seen[file], storedSizes(t, files[file], secret(2*i+file)))
			}
		}
		rng := rand.New(rand.NewPCG(1, 1))
		right := 0
		for i := range trials {
			file := rng.IntN(2)
			if guess(seen, storedSizes(t, files[file], secret(1000+i))) == file {
				right++
			}
		}
		t.Logf("secret known: %v; %d of %d right", known, right, trials)
		chance := trials/2 + 3.5*math.Sqrt(trials)/2
		if known && right < trials || !known && float64(right) > chance {
			t.Errorf("secret known: %v; %d of %d files were recognised by their sizes", known, right, trials)
		}
	}
}

// The boundaries of a file's chunks with one secret reveal nothing about the boundaries with another secret.
func TestBoundariesDependOnSecret(t *testing.T) {
	need.Slow(t)
	data := random(3, 1<<20)
	p := chunk.Params{Min: 64, Normal: 256, Max: 4096, Candidate: 4, Short: 5, Long: 3}
	var all [][]int
	for i := range 40 {
		c, err := chunk.NewCutter(p, sha256.Sum256(fmt.Append(nil, i)))
		testfiles.Must(t, err)
		var borders []int
		for at := 0; at < len(data); {
			at += c.Cut(data[at:])
			borders = append(borders, at)
		}
		all = append(all, borders[:len(borders)-1])
	}
	shared, expected := 0, 0.0
	for i, a := range all {
		for _, b := range all[:i] {
			expected += float64(len(a)) * float64(len(b)) / float64(len(data))
			for _, at := range a {
				if _, found := slices.BinarySearch(b, at); found {
					shared++
				}
			}
		}
	}
	t.Logf("%d boundaries are shared, %.0f expected by chance", shared, expected)
	if d := math.Abs(float64(shared) - expected); d > 5*math.Sqrt(expected) {
		t.Errorf("%d boundaries are shared, %.0f expected by chance", shared, expected)
	}
}
