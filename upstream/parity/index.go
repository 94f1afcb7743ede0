package parity

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"coffer/upstream"
)

// Disk gives read access to the files of a target, by the names of their objects.
type Disk interface {
	// Names returns the names of the objects in a folder.
	Names(folder string) ([]string, error)

	// Open returns [upstream.ErrNotExist] for an absent object.
	Open(name string) (File, error)
}

// Location says where a record is stored.
type Location struct {
	Entry
	File string // name of the parity file
}

// Contents describes the parity files of one folder.
type Contents struct {
	Tables  map[string]Table // by name of the parity file
	Records map[Key]Location // the latest record of each key

	latest map[[16]byte]Key // by the hash of a name: the first span of its latest records
	listed time.Time
}

// Load reads the tables of the parity files in a folder.
func Load(disk Disk, folder string) (*Contents, error) {
	c := new(Contents)
	return c, c.update(disk, folder)
}

// update refreshes c from the parity files in a folder: it reads the table of contents of each new file and forgets
// deleted files. Tables that were already read are reused, because parity files never change.
func (c *Contents) update(disk Disk, folder string) error {
	names, err := disk.Names(folder)
	if err != nil {
		return err
	}

	c.listed = time.Now()
	tables := make(map[string]Table, len(names))
	changed := len(names) != len(c.Tables)
	for _, name := range names {
		table, known := c.Tables[name]
		if !known || table.Inaccessible {
			changed = true
			if table, err = loadTable(disk, name); err != nil {
				return err
			}
		}
		tables[name] = table
	}
	if !changed {
		return nil
	}

	c.Tables = tables
	c.Records = make(map[Key]Location)
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		for _, e := range tables[name].Entries {
			if old, ok := c.Records[e.Key]; !ok || e.Written > old.Written {
				c.Records[e.Key] = Location{Entry: e, File: name}
			}
		}
	}
	c.findLatest()
	return nil
}

func loadTable(disk Disk, name string) (Table, error) {
	file, err := disk.Open(name)
	if isUnusable(err) {
		return Table{Inaccessible: !errors.Is(err, upstream.ErrDamaged)}, nil
	}
	if err != nil {
		return Table{}, err
	}
	defer file.Close()
	return ReadTable(file)
}

// isUnusable reports whether err affects only a single parity file rather than the whole disk. Parity is optional, so
// such a file is treated as missing.
func isUnusable(err error) bool { return err != nil && !errors.Is(err, upstream.ErrUnavailable) }

// Index finds the records of a target, and remembers the blocks that it has repaired. It reads nothing until it is
// used. The zero value is ready, and it is safe for concurrent use.
type Index struct {
	// OnDamage, if not nil, is called with the name of each file in which damage was found and can be repaired. It must
	// not use the Index.
	OnDamage func(name string)

	mu      sync.Mutex // also limits the memory of repairs to one span
	folders map[string]*Contents
	spans   map[Key]*spanState
	cached  int // bytes in spans
}

// Reset drops the cached contents of idx, which frees memory and makes newly written parity records visible.
func (idx *Index) Reset() {
	idx.mu.Lock()
	defer idx.mu.Unlock()
	idx.folders = nil
	idx.spans = nil
	idx.cached = 0
}

// Report passes the name of a damaged but repairable file to the idx.OnDamage callback, if one is set.
func (idx *Index) Report(name string) {
	if idx.OnDamage != nil {
		idx.OnDamage(name)
	}
}

// read returns the named object's parity record for the given key, or nil if there is none. The caller must hold idx.mu.
func (idx *Index) read(disk Disk, name string, key Key) (raw []byte, at Location, err error) {
	folder := FolderOf(name)
	if idx.folders[folder] == nil {
		if idx.folders == nil {
			idx.folders = make(map[string]*Contents)
		}
		idx.folders[folder] = new(Contents)
	}
	contents := idx.folders[folder]

	// Another process may have written the record, or moved it to another file, since the tables were read.
	// A disk may lack millions of records, so a missing one causes at most one listing per second.
	raw, at, err = contents.read(disk, key)
	justMissed := at.File == "" && time.Since(contents.listed) < time.Second
	if raw != nil || err != nil || justMissed {
		return raw, at, err
	}
	if err := contents.update(disk, folder); err != nil {
		return nil, at, err
	}
	return contents.read(disk, key)
}

func (c *Contents) read(disk Disk, key Key) ([]byte, Location, error) {
	at, ok := c.Records[key]
	if !ok {
		return nil, at, nil
	}

	file, err := disk.Open(at.File)
	if isUnusable(err) {
		return nil, at, nil
	}
	if err != nil {
		return nil, at, err
	}
	defer file.Close()

	raw, err := at.Read(file)
	return raw, at, err
}

// Verify reports whether the named object's parity records are correct. The caller must know that the file itself is
// intact. Verify also returns the newest record's timestamp, which any replacement record must exceed.
func (idx *Index) Verify(disk Disk, name string, file File) (ok bool, written int64, err error) {
	ok = true
	for key := range Keys(name, file.Length()) {
		idx.mu.Lock()
		stored, at, err := idx.read(disk, name, key)
		idx.mu.Unlock()
		if err != nil {
			return false, 0, err
		}
		if stored == nil {
			ok = false
			continue
		}

		want, err := key.Encode(file)
		if err != nil {
			return false, 0, err
		}
		ok = ok && bytes.Equal(stored, want)
		written = max(written, at.Written)
		if !parse(stored, key.shape()).consistent() {
			idx.Report(at.File)
		}
	}
	return ok, written, nil
}
