package backuptest

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/upstream/layout"
)

// Each photo fills one pack of [backup.SmallFormat], which needs the most memory per terabyte.
const (
	packSize       = 8 << 20
	chunksPerPack  = 7
	chunkSize      = packSize/chunksPerPack - 100
	packsPerFolder = 1000
)

// Letter is the content of the file "letter" in the backup that [Fill] writes.
const Letter = "hello"

// Fill adds a snapshot of /photos on host, of about the given size, to the repository in the local folder dir. It
// takes little disk space because most of its packs are hard links to a sparse file, and therefore unreadable.
func Fill(t testing.TB, repo *backup.Repo, dir, host string, terabytes float64) {
	f := filler{t: t, repo: repo, dir: dir, random: rand.NewChaCha8([32]byte{})}
	f.fill(host, terabytes)
}

// filler writes the large backup to one repository.
type filler struct {
	t      testing.TB
	repo   *backup.Repo
	dir    string // of the repository
	random *rand.ChaCha8
}

// fill implements [Fill]. The snapshot has folders of unreadable photos, 15 videos with real data, and the file
// "letter".
func (f filler) fill(host string, terabytes float64) {
	ctx := f.t.Context()
	publisher, err := f.repo.NewPublisher(ctx)
	testfiles.Must(f.t, err)
	in := scan.NewIntake(ctx, f.repo.Store)

	var entries []tree.Entry
	for n := range max(1, int(terabytes*1e12/packSize/packsPerFolder+0.5)) {
		folder := tree.Entry{Name: fmt.Sprintf("%04d", n), Type: tree.Dir, Mode: 0o755}
		testfiles.Must(f.t, in.Dir(&folder, f.photos()))
		entries = append(entries, folder)
	}

	// Only every other video is referenced, so that a prune has data to repack.
	for n := range 30 {
		video := tree.Entry{Name: fmt.Sprintf("film%02d", n), Type: tree.File, Mode: 0o644, Size: 5 << 20}
		testfiles.Must(f.t, in.File(&video, io.LimitReader(f.random, video.Size)))
		if n%2 == 0 {
			entries = append(entries, video)
		}
	}
	file := tree.Entry{Name: "letter", Type: tree.File, Mode: 0o644, Size: int64(len(Letter))}
	testfiles.Must(f.t, in.File(&file, strings.NewReader(Letter)))

	s := &snapshot.Snapshot{Time: time.Now(), End: time.Now(), Host: host, Source: "photos", Path: "/photos"}
	s.Root = tree.Entry{Name: "photos", Type: tree.Dir, Mode: 0o755}
	testfiles.Must(f.t, in.Dir(&s.Root, append(entries, file)))
	testfiles.Must(f.t, in.Finish())
	testfiles.Must(f.t, publisher.Save(ctx, s))
}

// photos returns the entries for one folder of fake photos and adds their chunks to the index. Each photo's pack is a
// hard link to the same sparse file, so it takes no disk space.
func (f filler) photos() []tree.Entry {
	sparse := filepath.Join(f.t.TempDir(), "pack")
	testfiles.Must(f.t, os.WriteFile(sparse, nil, 0o600))
	testfiles.Must(f.t, os.Truncate(sparse, seal.SealedSize(packSize)+layout.TailSize))

	var index pack.Index
	var files []tree.Entry
	for n := range packsPerFolder {
		file := tree.Entry{Name: fmt.Sprintf("%04d.raw", n), Type: tree.File, Mode: 0o644, Size: chunksPerPack * chunkSize}
		rec := &pack.Manifest{Size: packSize}
		f.random.Read(rec.Name[:])
		for range chunksPerPack {
			c := pack.Chunk{Len: chunkSize}
			f.random.Read(c.ID[:])
			rec.Segments = append(rec.Segments, pack.Segment{Stored: c.Len, Chunks: []pack.Chunk{c}})
			file.Content = append(file.Content, c.ID)
		}
		index.Manifests = append(index.Manifests, rec)
		files = append(files, file)

		path := filepath.Join(f.dir, layout.Path(store.PackName(rec.Name)))
		testfiles.Must(f.t, os.MkdirAll(filepath.Dir(path), 0o700))
		testfiles.Must(f.t, os.Link(sparse, path))
	}

	_, _, err := f.repo.Store.PutIndex(f.t.Context(), &index)
	testfiles.Must(f.t, err)
	return files
}
