package restic

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"
)

// Node is an entry of a directory.
type Node struct {
	Name    string    `json:"name"` // may contain any bytes
	Type    string    `json:"type"` // "file", "dir", "symlink", "dev", "chardev", "fifo", "socket", "irregular"
	Mode    uint32    `json:"mode"` // of Go's fs.FileMode
	ModTime time.Time `json:"mtime"`
	CTime   time.Time `json:"ctime"`
	UID     uint32    `json:"uid"`
	GID     uint32    `json:"gid"`
	User    string    `json:"user"`
	Group   string    `json:"group"`
	Inode   uint64    `json:"inode"`
	Device  uint64    `json:"device_id"`
	Size    uint64    `json:"size"`
	Links   uint64    `json:"links"`
	Target  string    `json:"linktarget"`
	Raw     []byte    `json:"linktarget_raw"` // replaces Target if that is not UTF-8
	Rdev    uint64    `json:"device"`
	Content []ID      `json:"content"`
	Subtree *ID       `json:"subtree"`
	Xattrs  []struct {
		Name  string `json:"name"`
		Value []byte `json:"value"`
	} `json:"extended_attributes"`
}

// DeviceNumbers splits Rdev into major and minor device numbers, using Linux's encoding.
func (n *Node) DeviceNumbers() (major, minor uint32) {
	major = uint32(n.Rdev>>8)&0xfff | uint32(n.Rdev>>32)&^0xfff
	minor = uint32(n.Rdev)&0xff | uint32(n.Rdev>>12)&^0xff
	return major, minor
}

// Tree reads a directory.
func (r *Repo) Tree(ctx context.Context, id ID) ([]Node, error) {
	b, err := r.treeBlob(ctx, id)
	if err != nil {
		return nil, err
	}

	var t struct {
		Nodes []Node `json:"nodes"`
	}
	if err := json.Unmarshal(b, &t); err != nil {
		return nil, fmt.Errorf("directory %s: %w: %w", id, ErrCorrupt, err)
	}

	for i := range t.Nodes {
		n := &t.Nodes[i]

		// restic escapes bytes that JSON cannot contain.
		name, err := strconv.Unquote(`"` + n.Name + `"`)
		if err != nil || name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/\x00") {
			return nil, fmt.Errorf("directory %s: name %q: %w", id, n.Name, ErrCorrupt)
		}
		n.Name = name
		if n.Raw != nil {
			n.Target = string(n.Raw)
		}
	}
	return t.Nodes, nil
}

// Size returns the plaintext, uncompressed length of a blob, or false if the blob is not indexed.
func (r *Repo) Size(id ID) (int64, bool) {
	p, ok := r.blobs[id]

	// Only a compressed blob has its uncompressed length in the index.
	if p.uncompressed > 0 {
		return int64(p.uncompressed), ok
	}
	return int64(p.length) - overhead, ok
}

// Location says where a blob is stored.
type Location struct {
	Pack       int    // identifies the pack within a [Repo]
	Start, End uint32 // the blob's bytes in the pack
}

// Locate finds a blob in the index.
func (r *Repo) Locate(id ID) (Location, error) {
	p, ok := r.blobs[id]
	if !ok {
		return Location{}, fmt.Errorf("blob %s: not in any index: %w", id, ErrCorrupt)
	}
	return Location{Pack: int(p.pack), Start: p.offset, End: p.offset + p.length}, nil
}

// Blobs reads blobs with one request, and yields the verified data or the error for each. [Repo.Locate] must have found them all in
// the same pack, and they must be sorted by their position in it.
func (r *Repo) Blobs(ctx context.Context, ids []ID) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		first := r.blobs[ids[0]]
		var end uint32
		for _, id := range ids {
			end = max(end, r.blobs[id].offset+r.blobs[id].length)
		}

		stored, readErr := r.readPack(ctx, first.pack, first.offset, end-first.offset)
		for _, id := range ids {
			var b []byte
			err := readErr
			if err == nil {
				b, err = r.blobIn(stored, first.offset, id)
			}
			if !yield(b, err) {
				return
			}
		}
	}
}

func (r *Repo) packName(number int32) string {
	id := r.packs[number].String()
	return "data/" + id[:2] + "/" + id
}

// readPack returns n bytes of a pack, or fewer near its end.
func (r *Repo) readPack(ctx context.Context, number int32, off, n uint32) ([]byte, error) {
	return r.read(ctx, r.packName(number), int64(off), int64(n), int64(n))
}

// blobIn extracts a blob from stored, which are the bytes of its pack from the offset off.
func (r *Repo) blobIn(stored []byte, off uint32, id ID) ([]byte, error) {
	p := r.blobs[id]
	start := int(p.offset - off)
	if start+int(p.length) > len(stored) {
		return nil, fmt.Errorf("reading %s: it ends at %d: %w", r.packName(p.pack), int(off)+len(stored), ErrCorrupt)
	}

	b, err := r.openBlob(stored[start:][:p.length], id, p)
	if err != nil {
		return nil, fmt.Errorf("reading %s: blob %s: %w: %w", r.packName(p.pack), id, ErrCorrupt, err)
	}
	return b, nil
}

// openBlob decrypts, decompresses and verifies a blob.
func (r *Repo) openBlob(sealed []byte, id ID, p blobLocation) ([]byte, error) {
	b, err := r.key.open(sealed)
	if err != nil {
		return nil, err
	}
	if p.uncompressed > 0 {
		b, err = r.zstd.DecodeAll(b, make([]byte, 0, p.uncompressed))
		if err != nil {
			return nil, err
		}
	}

	if ID(sha256.Sum256(b)) != id {
		return nil, fmt.Errorf("its hash does not match: %w", ErrCorrupt)
	}
	return b, nil
}
