package osfs

import "testing"

// A restore writes the files of a deep tree with several workers, each of which climbs up from its own level.
func TestClimbingDeepTreeReopensFewDirectories(t *testing.T) {
	const workers, share = 3, 700
	top, err := Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer top.Close()

	var chain []*Dir
	for d := top; len(chain) < workers*share; chain = append(chain, d) {
		if err := d.Mkdir("d"); err != nil {
			t.Fatal(err)
		}
		if d, err = d.Dir("d"); err != nil {
			t.Fatal(err)
		}
	}

	reopened := 0
	for level := share - 1; level >= 0; level-- {
		for worker := range workers {
			d := chain[worker*share+level]
			for up := d; up.fd == closed; up = up.parent {
				reopened++
			}
			if err := d.with(func(handle) error { return nil }); err != nil {
				t.Fatal(err)
			}
		}
	}
	if reopened > 5*len(chain) || len(top.pool.open) > maxOpen {
		t.Errorf("%d directories were reopened %d times, and %d are open", len(chain), reopened, len(top.pool.open))
	}
}
