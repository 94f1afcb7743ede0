package objects

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"coffer/internal/collector"
	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/test/bench"
	"coffer/upstream"
)

var (
	benchObjects = flag.Int("takeover.objects", 1_000_000, "number of objects in BenchmarkTakeover")
	benchMbit    = flag.Float64("takeover.mbit", 120, "bandwidth of the target in Mbit/s")
	benchKeep    = flag.String("takeover.keep", "", "folder that keeps the filled targets for the next run")
	benchUpkeep  = flag.Bool("takeover.upkeep", true, "also measure the next comparison and the new base")
)

const (
	benchWait = 20 * time.Second // for the previous gateway

	// The previous gateway has written these objects after its last delta, so they must be opened.
	recentObjects = 100
)

// BenchmarkTakeover measures how soon a machine without an index answers, and what that costs. Run it with -benchtime 1x.
func BenchmarkTakeover(b *testing.B) {
	collector.Tune()
	b.Run("minio", func(b *testing.B) { benchmarkTakeover(b, "minio", newMinioTarget) })
	b.Run("synthetic", func(b *testing.B) { benchmarkTakeover(b, "synthetic", newSyntheticTarget) })
}

func benchmarkTakeover(b *testing.B, kind string, newTarget func(*testing.B, string, *wire) benchTarget) {
	must := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	ctx := b.Context()
	dir := filepath.Join(cmp.Or(*benchKeep, b.TempDir()), fmt.Sprint(kind, "-", *benchObjects))
	must(os.MkdirAll(dir, 0o700))
	w := &wire{limiter: rate.NewLimiter(rate.Limit(*benchMbit*1e6/8), receiveWindow)}
	target := newTarget(b, filepath.Join(dir, "target"), w)

	key, err := seal.KeyFromBytes(slices.Repeat([]byte{1}, seal.KeySize))
	must(err)
	config := Config{Backend: target, Keys: key.Keys(seal.ID{1}), Dir: b.TempDir(), Log: zap.NewNop(), Epoch: epochAfter(1, time.Time{})}
	if _, err := os.Stat(filepath.Join(dir, "filled")); err != nil {
		must(fill(ctx, config, target))
		must(os.WriteFile(filepath.Join(dir, "filled"), nil, 0o600))
	}

	m, err := startMeter(w)
	must(err)
	config.Dir, config.ServeEarly = b.TempDir(), true
	config.Claim, config.Epoch = epochAfter(2, time.Time{}), epochAfter(2, m.start.Add(benchWait))
	s, err := Open(ctx, config)
	must(err)
	defer s.Close()
	s.ContinueTakeover()

	_, err = s.Find(ctx, "bucket", benchKey(*benchObjects/2), "")
	must(err)
	v, err := s.Find(ctx, "bucket", "recent/0", "")
	must(err)
	must(s.verify(ctx, v.loc, v.Object))
	m.report(b, "keyed requests")

	must(s.AwaitTakeover(ctx))
	page, err := s.List(ctx, "bucket", index.Query{Prefix: "recent/", Max: 1000})
	must(err)
	m.report(b, "listings")

	if *benchUpkeep {
		must(errors.Join(s.Compare(ctx, nil), s.compactReplica(ctx)))
		m.report(b, "the new base")
	}
	lost, err := s.Lost()
	if err != nil || len(lost) > 0 || len(s.Foreign()) > 0 || len(page.Entries) != recentObjects {
		b.Errorf("%d recent objects; lost: %v, %v; foreign: %q", len(page.Entries), lost, err, s.Foreign())
	}
}

// epochAfter returns an [Epoch] that waits until the given time.
func epochAfter(number uint64, start time.Time) Epoch {
	return func(context.Context) (uint64, uint64, error) {
		time.Sleep(time.Until(start))
		return number, number, nil
	}
}

func benchKey(i int) string { return fmt.Sprintf("photos/2027/album/IMG_%08d.jpg", i) }

// fill stores the recent objects, and a base and the files of all others.
func fill(ctx context.Context, config Config, target benchTarget) error {
	s, err := Open(ctx, config)
	if err != nil {
		return err
	}
	defer s.release()
	if err := s.CreateBucket(ctx, "bucket", ""); err != nil {
		return err
	}
	var row *index.Object
	for i := range recentObjects {
		w := &Write{Bucket: "bucket", Key: fmt.Sprint("recent/", i), Headers: map[string]string{"content-type": "image/jpeg"}}
		if row, err = s.Put(ctx, w, content(make([]byte, 1000))); err != nil {
			return err
		}
	}

	// This is the checksum that AWS's SDKs send.
	row.Checksum = seal.Checksum{Type: "FULL_OBJECT", Algo: "CRC32", Value: "AAAAAA=="}
	first := s.index.LastGeneration() + 1
	name := s.replicaName(index.ReplicaFile{Base: true, Generation: first + uint64(*benchObjects)})
	up := startTransfer(func(body io.Reader) error {
		_, err := target.Put(ctx, name, body, -1, upstream.PutOptions{})
		return err
	})
	folders, err := writeBase(s, up, name, *row, first)
	if err != nil {
		return up.abort(err)
	}
	if err := up.close(); err != nil {
		return err
	}

	for _, numbers := range folders {
		var names []string
		for _, i := range numbers {
			prefix := s.keyPrefix(s.keys.HashName("bucket", benchKey(int(i))))
			names = append(names, withGeneration(prefix+nullVersionTag, first+uint64(i)))
		}
		slices.Sort(names)
		if err := target.addFiles(ctx, names, row.SealedSize); err != nil {
			return err
		}
	}
	return nil
}

// writeBase writes a base with copies of row, and returns the numbers of their keys by folder.
func writeBase(s *Store, w io.Writer, name string, row index.Object, first uint64) (map[string][]uint32, error) {
	sealer, err := seal.NewWriter(w, s.keys, seal.Options{Name: name})
	if err != nil {
		return nil, err
	}
	buffered := bufio.NewWriter(sealer)
	encoder := cbor.NewEncoder(buffered)
	folders := make(map[string][]uint32)
	for i := range uint32(*benchObjects) {
		key := benchKey(int(i))
		row.Generation, row.FileGeneration = first+uint64(i), first+uint64(i)
		if err := encoder.Encode(index.Record{Bucket: "bucket", Key: key, Object: &row}); err != nil {
			return nil, err
		}
		dir := s.keys.HashName("bucket", key)[:2]
		folders[dir] = append(folders[dir], i)
	}
	return folders, cmp.Or(buffered.Flush(), sealer.Close())
}

// meter measures what this process has used since the start of a takeover.
type meter struct {
	start time.Time
	cpu   float64
	wire  *wire
}

func startMeter(w *wire) (*meter, error) {
	w.requests.Store(0)
	w.bytes.Store(0)
	debug.FreeOSMemory()

	// See proc_pid_clear_refs(5).
	const resetPeak = "5"
	err := os.WriteFile("/proc/self/clear_refs", []byte(resetPeak), 0)
	return &meter{start: time.Now(), cpu: bench.OwnCPU(), wire: w}, err
}

func (m *meter) report(b *testing.B, what string) {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		b.Fatal(err)
	}
	peak, err := strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))
	if err != nil {
		b.Fatal(err)
	}
	seconds := time.Since(m.start).Seconds()
	fmt.Printf("%s, %d objects, until %s: %.1f s, %.1f s of CPU time, %d requests, %d MB downloaded, a peak of %d MiB\n",
		b.Name(), *benchObjects, what, seconds, bench.OwnCPU()-m.cpu,
		m.wire.requests.Load(), m.wire.bytes.Load()/1e6, peak>>10)
	bench.Note("takeover/"+strings.ReplaceAll(what, " ", "-")+"/seconds", seconds)
}
