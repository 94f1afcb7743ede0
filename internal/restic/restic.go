// Package restic reads restic repositories (format versions 1 and 2) in order to import their snapshots. It verifies
// everything it reads and writes nothing, not even a lock. A repository is laid out as follows:
//
//	config         {version, id, ...}                                   sealed JSON
//	keys/ID        scrypt parameters, and the sealed master key
//	index/ID       where each blob is                                   sealed JSON
//	snapshots/ID   time, host, paths, tree                              sealed JSON
//	data/xx/ID     packs of sealed blobs
//
// Sealed data consists of a 16-byte IV, the AES-256-CTR ciphertext and a 16-byte Poly1305-AES tag. In version 2, the
// plaintext may be compressed with zstd. A blob is either a chunk of a file or a directory, and is identified by the
// SHA-256 hash of its content.
package restic

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"
)

var (
	// ErrNotExist means that there is no repository, or no such object in it.
	ErrNotExist = errors.New("does not exist")
	// ErrPassword means that the password opens no key of the repository.
	ErrPassword = errors.New("wrong password for the restic repository")
	// ErrCorrupt means that an object is damaged.
	ErrCorrupt = errors.New("the restic repository is damaged")
	// ErrVersion means that this release does not know the format of the repository.
	ErrVersion = errors.New("unsupported restic repository version")
)

// Files gives access to a repository. If a file does not exist, the error is ErrNotExist.
type Files interface {
	// Get reads n bytes from offset off. If n is negative, it reads to the end.
	Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, error)
	// List calls fn for each file in a folder. The name of the folder ends in "/".
	List(ctx context.Context, folder string, fn func(name string) error) error
}

// ID is the SHA-256 hash of an object, or of the content of a blob.
type ID [32]byte

// String returns 64 hex digits.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// UnmarshalText reads 64 hex digits.
func (id *ID) UnmarshalText(b []byte) error {
	if len(b) != 2*len(id) {
		return fmt.Errorf("id %.80q: %w", b, ErrCorrupt)
	}
	if _, err := hex.Decode(id[:], b); err != nil {
		return fmt.Errorf("id %.80q: %w", b, ErrCorrupt)
	}
	return nil
}

// Limits for untrusted input.
const (
	maxFile       = 512 << 20 // size of an index or another whole file, also after decompression, in bytes
	maxBlob       = 256 << 20 // bytes of a blob
	fetchers      = 32        // concurrent requests for small objects
	indexFetchers = 8
)

// Repo is an open repository. It is safe for concurrent use.
type Repo struct {
	files Files
	key   *key
	zstd  *zstd.Decoder
	blobs map[ID]blobLocation
	packs []ID
	trees blockCache
}

// blobLocation says where a blob is.
type blobLocation struct {
	pack                         int32 // number in packs
	offset, length, uncompressed uint32
}

// Open opens a repository with one of its passwords and reads its index.
func Open(ctx context.Context, f Files, password string) (*Repo, error) {
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(maxFile), zstd.WithDecoderConcurrency(2))
	if err != nil {
		return nil, fmt.Errorf("opening a restic repository: %w", err)
	}
	r := &Repo{files: f, zstd: decoder, blobs: make(map[ID]blobLocation)}

	// This read only tests that there is a repository. checkVersion decrypts the file later.
	_, err = r.readFile(ctx, "config")
	if errors.Is(err, ErrNotExist) {
		return nil, fmt.Errorf("there is no restic repository: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("opening a restic repository: %w", err)
	}

	r.key, err = r.unlock(ctx, password)
	if err != nil {
		return nil, fmt.Errorf("opening a restic repository: %w", err)
	}
	if err := r.checkVersion(ctx); err != nil {
		return nil, fmt.Errorf("opening a restic repository: %w", err)
	}
	if err := r.readIndex(ctx); err != nil {
		return nil, fmt.Errorf("reading the index of a restic repository: %w", err)
	}
	return r, nil
}

func (r *Repo) checkVersion(ctx context.Context) error {
	var config struct {
		Version int `json:"version"`
	}
	if err := r.readJSON(ctx, "config", fixedName, &config); err != nil {
		return err
	}
	if config.Version != 1 && config.Version != 2 {
		return fmt.Errorf("version %d: %w", config.Version, ErrVersion)
	}
	return nil
}

// readFile reads a whole file.
func (r *Repo) readFile(ctx context.Context, name string) ([]byte, error) {
	return r.read(ctx, name, 0, -1, maxFile)
}

// read returns n bytes of the named file starting at offset off, or the rest of the file if n is negative. The last
// argument is a size limit in bytes, and a longer result is reported as [ErrCorrupt].
func (r *Repo) read(ctx context.Context, name string, off, n, most int64) ([]byte, error) {
	body, err := r.files.Get(ctx, name, off, n)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", name, err)
	}
	defer body.Close()

	b, err := io.ReadAll(io.LimitReader(body, most+1))
	if err == nil && int64(len(b)) > most {
		err = fmt.Errorf("more than %d bytes: %w", most, ErrCorrupt)
	}
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", name, err)
	}
	return b, nil
}

// The values of nameIsHash in [Repo.readJSON].
const (
	fixedName = false
	hashName  = true
)

// readJSON reads an encrypted JSON file. If nameIsHash is true, the name must be the hash of the file.
func (r *Repo) readJSON(ctx context.Context, name string, nameIsHash bool, v any) error {
	b, err := r.readFile(ctx, name)
	if err != nil {
		return err
	}
	if sum := sha256.Sum256(b); nameIsHash && hex.EncodeToString(sum[:]) != path.Base(name) {
		return fmt.Errorf("reading %s: its hash does not match: %w", name, ErrCorrupt)
	}
	if err := r.decode(b, v); err != nil {
		return fmt.Errorf("reading %s: %w: %w", name, ErrCorrupt, err)
	}
	return nil
}

// decode decrypts a JSON file, and decompresses it if necessary.
func (r *Repo) decode(sealed []byte, v any) error {
	b, err := r.key.open(sealed)
	if err != nil {
		return err
	}

	// A compressed file starts with the byte 2. An uncompressed file starts with [ or {.
	const compressed = 2
	if len(b) > 0 && b[0] == compressed {
		b, err = r.zstd.DecodeAll(b[1:], nil)
		if err != nil {
			return err
		}
	}
	return json.Unmarshal(b, v)
}

// listHashNames lists the files of a folder whose names are hashes.
func (r *Repo) listHashNames(ctx context.Context, folder string) (names []string, err error) {
	err = r.files.List(ctx, folder, func(name string) error {
		if base := path.Base(name); len(base) == 64 && strings.Trim(base, "0123456789abcdef") == "" {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("listing %s: %w", folder, err)
	}
	return names, nil
}

// Snapshot is a restic snapshot.
type Snapshot struct {
	ID       ID        `json:"-"`
	Time     time.Time `json:"time"`
	Tree     ID        `json:"tree"`
	Paths    []string  `json:"paths"`
	Host     string    `json:"hostname"`
	User     string    `json:"username"`
	Tags     []string  `json:"tags"`
	Original *ID       `json:"original"` // the id before its tags were changed
	Program  string    `json:"program_version"`
}

// Snapshots returns all snapshots, oldest first.
func (r *Repo) Snapshots(ctx context.Context) ([]*Snapshot, error) {
	names, err := r.listHashNames(ctx, "snapshots/")
	if err != nil {
		return nil, err
	}

	all := make([]*Snapshot, len(names))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(fetchers)
	for i, name := range names {
		g.Go(func() error {
			all[i] = &Snapshot{}
			if err := all[i].ID.UnmarshalText([]byte(path.Base(name))); err != nil {
				return err
			}
			return r.readJSON(gctx, name, hashName, all[i])
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}

	slices.SortFunc(all, func(a, b *Snapshot) int { return a.Time.Compare(b.Time) })
	return all, nil
}

// indexFile is a file in index/.
type indexFile struct {
	Packs []struct {
		ID    ID `json:"id"`
		Blobs []struct {
			ID     ID     `json:"id"`
			Offset uint32 `json:"offset"`
			Length uint32 `json:"length"`
			Raw    uint32 `json:"uncompressed_length"`
		} `json:"blobs"`
	} `json:"packs"`
}

// readIndex reads all index files, and records the location of each blob in r.blobs.
func (r *Repo) readIndex(ctx context.Context) error {
	names, err := r.listHashNames(ctx, "index/")
	if err != nil {
		return err
	}

	var mu sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(indexFetchers)
	for _, name := range names {
		g.Go(func() error {
			var x indexFile
			if err := r.readJSON(ctx, name, hashName, &x); err != nil {
				return err
			}

			mu.Lock()
			defer mu.Unlock()
			return r.addIndex(name, &x)
		})
	}
	return g.Wait()
}

// addIndex records the locations in the index file with the given name.
func (r *Repo) addIndex(name string, x *indexFile) error {
	for _, p := range x.Packs {
		r.packs = append(r.packs, p.ID)
		for _, b := range p.Blobs {
			if b.Length > maxBlob || b.Raw > maxBlob || b.Length < overhead || b.Offset > math.MaxUint32-b.Length {
				return fmt.Errorf("reading %s: blob of %d bytes: %w", name, b.Length, ErrCorrupt)
			}
			r.blobs[b.ID] = blobLocation{
				pack:         int32(len(r.packs) - 1),
				offset:       b.Offset,
				length:       b.Length,
				uncompressed: b.Raw,
			}
		}
	}
	return nil
}
