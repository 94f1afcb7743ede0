//go:build unix

package backup_test

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/seal"
	"coffer/test/need"
	"coffer/upstream/folder"
)

// "go test ./backup -run TestManyChunks -chunks 10000000" is the large form.
var manyChunks = flag.Int("chunks", 400_000, "in the index of a large repository")

// describeMany publishes index objects for packs that do not exist. Each pack has 24 segments with 25 chunks.
func describeMany(t *testing.T, st *store.Store, chunks int) {
	t.Helper()
	rnd := rand.New(rand.NewPCG(1, 2))
	random := func(b []byte) {
		for ; len(b) >= 8; b = b[8:] {
			binary.LittleEndian.PutUint64(b, rnd.Uint64())
		}
	}
	for chunks > 0 {
		var x pack.Index
		for len(x.Manifests) < 90 && chunks > 0 {
			rec := &pack.Manifest{Size: 24 << 20, Segments: make([]pack.Segment, 24)}
			random(rec.Name[:])
			for i := range rec.Segments {
				s := &rec.Segments[i]
				s.Stored, s.Compressed, s.Chunks = 900<<10, true, make([]pack.Chunk, 25)
				for j := range s.Chunks {
					random(s.Chunks[j].ID[:])
					s.Chunks[j].Len = 40 << 10
				}
				chunks -= len(s.Chunks)
			}
			x.Manifests = append(x.Manifests, rec)
		}
		_, _, err := st.PutIndex(t.Context(), &x)
		must(t, err)
	}
}

// binaryWithoutRace returns a test binary without the race detector, which needs several times the memory.
func binaryWithoutRace(t *testing.T) string {
	t.Helper()
	info, _ := debug.ReadBuildInfo()
	if !slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return os.Args[0]
	}
	program := filepath.Join(t.TempDir(), "backup.test")
	if out, err := exec.Command("go", "test", "-c", "-o", program, ".").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}

// The memory of a backup and a prune is limited, even if the repository has many chunks.
func TestManyChunks(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	raw := strings.Repeat("k", 32)
	key, err := seal.KeyFromBytes([]byte(raw))
	must(t, err)
	id, dir := seal.NewID(), t.TempDir()
	b, err := folder.Create(dir)
	must(t, err)
	conf := backup.Config{Backend: b, Keys: key.Keys(id), CacheDir: t.TempDir()}
	r, err := backup.Open(conf)
	must(t, err)
	describeMany(t, r.Store, *manyChunks)
	f.WriteFiles()
	cache, program := t.TempDir(), binaryWithoutRace(t)
	for _, prune := range []string{"", "1"} {
		cmd := exec.Command(program)
		cmd.Env = append(os.Environ(), childEnv+"="+strings.Join([]string{dir, cache, f.Src, hex.EncodeToString([]byte(raw)), id.String()}, "\n"), pruneEnv+"="+prune)
		began := time.Now()
		out, err := cmd.CombinedOutput()
		_, text, _ := strings.Cut(string(out), "peak ")
		peak, perr := strconv.Atoi(strings.TrimSpace(text))
		if err = errors.Join(err, perr); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		peak >>= 10
		t.Logf("%d chunks, prune %q: peak %d MiB, wall %v, CPU %v", *manyChunks, prune, peak, time.Since(began).Round(time.Millisecond),
			cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
		if peak > 200 {
			t.Errorf("a repository with %d chunks takes %d MiB (prune %q)", *manyChunks, peak, prune)
		}
		f.Write("dir1/more", backuptest.Random(9, 5000))
	}
}
