package objects

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"coffer/test/testminio"
	"coffer/upstream"
	"coffer/upstream/folder"
	"coffer/upstream/s3"
)

// This file has the targets of BenchmarkTakeover. Their millions of files have the right names and sizes but no valid content, so
// a takeover that opened one would report it as lost.

// benchTarget is a backend that can be filled faster than by uploads.
type benchTarget interface {
	upstream.ObjectBackend

	// addFiles makes listings show the sorted names, which share a folder, as files of the given size.
	addFiles(ctx context.Context, names []string, size int64) error
}

// wire is a connection with a limited bandwidth and 20 ms of latency, which counts what it downloads.
type wire struct {
	limiter         *rate.Limiter
	requests, bytes atomic.Int64
}

// receiveWindow is how many bytes may arrive while the gateway is not reading.
const receiveWindow = 2 << 20

func (w *wire) request() {
	w.requests.Add(1)
	time.Sleep(20 * time.Millisecond)
}

func (w *wire) receive(bytes int) {
	w.bytes.Add(int64(bytes))
	time.Sleep(w.limiter.ReserveN(time.Now(), min(bytes, receiveWindow)).Delay())
}

// RoundTrip implements [http.RoundTripper].
func (w *wire) RoundTrip(r *http.Request) (*http.Response, error) {
	w.request()
	response, err := benchTransport.RoundTrip(r)
	if err == nil {
		response.Body = wireBody{response.Body, w}
	}
	return response, err
}

var benchTransport = &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true}

type wireBody struct {
	io.ReadCloser
	wire *wire
}

func (b wireBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.wire.receive(n)
	return n, err
}

// minioTarget is a real MinIO.
type minioTarget struct {
	*s3.Backend
	bucketDir string
}

func newMinioTarget(b *testing.B, dir string, w *wire) benchTarget {
	server := testminio.Start(b)
	server.Process.Kill()
	server.Dir = dir
	server.Restart()

	backend, err := s3.Open(b.Context(), s3.Config{
		Endpoint: server.Endpoint, Bucket: "bench", Create: true, AccessKey: server.Access, SecretKey: s3.NewSecret(server.Secret),
		Transport: w, Timeout: 10 * time.Minute,
	})
	if err != nil {
		b.Fatal(err)
	}
	return minioTarget{backend, filepath.Join(dir, "bench")}
}

// addFiles uploads the first file. MinIO keeps a small object in one file that does not contain its name, so the others are links.
func (m minioTarget) addFiles(ctx context.Context, names []string, size int64) error {
	options := upstream.PutOptions{Meta: map[string]string{envelopeKey: strings.Repeat("e", 200)}}
	if _, err := m.Put(ctx, names[0], strings.NewReader(strings.Repeat("x", int(size))), size, options); err != nil {
		return err
	}
	for _, name := range names[1:] {
		dir := filepath.Join(m.bucketDir, name)
		if err := os.Mkdir(dir, 0o700); err != nil {
			return err
		}
		if err := os.Link(filepath.Join(m.bucketDir, names[0], "xl.meta"), filepath.Join(dir, "xl.meta")); err != nil {
			return err
		}
	}
	return nil
}

// syntheticTarget is a folder whose listings also show the names in some text files, at the cost that they would have with S3.
type syntheticTarget struct {
	upstream.ObjectBackend
	listsDir string // has a file for each folder, with a line for each name and size
	wire     *wire
}

const (
	listingPage  = 1000
	bytesPerName = 360 // a little more than in MinIO's XML
)

func newSyntheticTarget(b *testing.B, dir string, w *wire) benchTarget {
	backend, err := folder.Create(filepath.Join(dir, "files"))
	if err != nil {
		b.Fatal(err)
	}
	t := syntheticTarget{backend, filepath.Join(dir, "lists"), w}
	if err := os.MkdirAll(t.listsDir, 0o700); err != nil {
		b.Fatal(err)
	}
	return t
}

func (t syntheticTarget) addFiles(_ context.Context, names []string, size int64) error {
	var text []byte
	for _, name := range names {
		text = fmt.Appendln(text, name, size)
	}
	dir := names[0][:strings.LastIndexByte(names[0], '/')+1]
	return os.WriteFile(filepath.Join(t.listsDir, strings.ReplaceAll(dir, "/", "+")), text, 0o600)
}

func (t syntheticTarget) Head(ctx context.Context, name string) (upstream.Info, error) {
	t.wire.request()
	return t.ObjectBackend.Head(ctx, name)
}

func (t syntheticTarget) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	t.wire.request()
	body, info, err := t.ObjectBackend.Get(ctx, name, off, n)
	return wireBody{body, t.wire}, info, err
}

// Parity is hidden, because S3 has none.
func (syntheticTarget) Parity() upstream.Parity { return nil }

// List merges the real files with the synthetic ones.
func (t syntheticTarget) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	var stored []upstream.Info
	err := t.ObjectBackend.List(ctx, prefix, after, func(info upstream.Info) error {
		stored = append(stored, info)
		return nil
	})
	if err != nil {
		return err
	}

	t.wire.request()
	sent := 0
	send := func(info upstream.Info) error {
		if sent++; sent%listingPage == 0 {
			t.wire.receive(listingPage * bytesPerName)
			t.wire.request()
		}
		return fn(info)
	}
	sendStoredBefore := func(name string) error {
		for ; len(stored) > 0 && stored[0].Name < name; stored = stored[1:] {
			if err := send(stored[0]); err != nil {
				return err
			}
		}
		return ctx.Err()
	}

	err = t.eachSynthetic(prefix, after, func(info upstream.Info) error {
		if err := sendStoredBefore(info.Name); err != nil {
			return err
		}
		return send(info)
	})
	if err != nil {
		return err
	}
	return sendStoredBefore("\xff")
}

func (t syntheticTarget) eachSynthetic(prefix, after string, fn func(upstream.Info) error) error {
	lists, err := os.ReadDir(t.listsDir)
	if err != nil {
		return err
	}
	lists = slices.DeleteFunc(lists, func(list os.DirEntry) bool {
		dir := strings.ReplaceAll(list.Name(), "+", "/")
		return dir+"\xff" < after || (!strings.HasPrefix(dir, prefix) && !strings.HasPrefix(prefix, dir))
	})

	for _, list := range lists {
		err := eachLine(filepath.Join(t.listsDir, list.Name()), func(line string) error {
			name, size, _ := strings.Cut(line, " ")
			if name <= after || !strings.HasPrefix(name, prefix) {
				return nil
			}
			n, err := strconv.ParseInt(size, 10, 64)
			if err != nil {
				return err
			}
			return fn(upstream.Info{Name: name, Size: n, ETag: "etag"})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func eachLine(path string, fn func(string) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if err := fn(lines.Text()); err != nil {
			return err
		}
	}
	return lines.Err()
}
