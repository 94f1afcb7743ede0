package folder_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/internal/errhint"
	"coffer/test/backendtest"
	"coffer/test/testdisk"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/folder"
	"coffer/upstream/layout"
)

func TestReadErrors(t *testing.T) {
	p := newParityFixture(t)
	pack := p.name("packs/00/a")
	for _, name := range []string{pack, p.name("packs/00/b")} {
		backendtest.Put(t, p, name, backendtest.Bytes(1<<20), upstream.PutOptions{})
	}
	disk := testdisk.Mount(t, p.dir)
	disk.Break(layout.Marker, 0)
	disk.Break(layout.Path(pack), 100*4096)
	b, err := folder.Open(disk.Dir)
	testfiles.Must(t, err)
	defer b.Close()

	if marker, err := os.ReadFile(filepath.Join(disk.Dir, layout.Marker)); string(marker) != layout.Version {
		t.Errorf("the marker is not repaired: %q, %v", marker, err)
	}

	// Only the bad block is lost, although readahead fails for its neighbours.
	got, err := backendtest.GetError(t, b, pack, 0, -1)
	if !errors.Is(err, upstream.ErrDamaged) || errors.Is(err, upstream.ErrUnavailable) || len(got) != 100*4096 {
		t.Errorf("a bad sector: %d bytes, %v", len(got), err)
	}
	failures := disk.Failures()
	backendtest.Get(t, b, pack, 101*4096, -1)
	if _, err := backendtest.GetError(t, b, pack, 0, -1); !errors.Is(err, upstream.ErrDamaged) || disk.Failures() != failures {
		t.Errorf("the second attempt: %v, and the disk was asked %d times", err, disk.Failures()-failures)
	}

	disk.PullAfter(0)
	_, err = backendtest.GetError(t, b, p.name("packs/00/b"), 0, -1)
	if !errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, upstream.ErrDamaged) {
		t.Errorf("a pulled cable: %v", err)
	}
}

func TestDamagedInodes(t *testing.T) {
	p := newParityFixture(t)
	for _, name := range []string{"index/a", "index/b", "packs/00/a"} {
		backendtest.Put(t, p, p.name(name), backendtest.Bytes(100), upstream.PutOptions{})
	}
	disk := testdisk.Mount(t, p.dir)
	disk.BreakInode(layout.Path(p.name("index/a")))
	disk.BreakInode(p.name("packs/00"))
	b, err := folder.Open(disk.Dir)
	testfiles.Must(t, err)
	defer b.Close()

	var sizes []int64
	collect := func(i upstream.Info) error {
		sizes = append(sizes, i.Size)
		return nil
	}
	if err := b.List(t.Context(), p.name("index/"), "", collect); err != nil || !slices.Equal(sizes, []int64{0, 100}) {
		t.Errorf("a damaged file must be listed as empty: %v, %v", sizes, err)
	}
	if _, err := backendtest.GetError(t, b, p.name("index/a"), 0, -1); !errors.Is(err, upstream.ErrDamaged) {
		t.Errorf("reading the damaged file: %v", err)
	}

	err = b.List(t.Context(), p.name("packs/"), "", collect)
	if !strings.Contains(errhint.Of(err).String(), "fsck") {
		t.Errorf("a damaged directory must fail the listing with advice: %v", err)
	}
}
