package table

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"coffer/backup/pack"
	"coffer/internal/flock"
)

// list names the runs of a table, oldest first, and the index objects that they cover. Its file contains a CRC-32C, and
// then the list in the encoding of package gob.
type list struct {
	Runs    []string
	Objects map[pack.Name][]uint32
}

const listName = "list"

// path returns the path of a file of the table.
func (t *Table) path(name string) string { return filepath.Join(t.conf.Dir, name) }

// load reads the runs in the list. After an error, the table is empty.
func (t *Table) load() {
	b, err := os.ReadFile(t.path(listName))
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err == nil {
		err = t.parseList(b)
	}
	if err != nil {
		t.conf.Log.Warn("the cache of the index cannot be used, so it is built again", zap.Error(err))
		t.Reset()
	}
}

func (t *Table) parseList(b []byte) error {
	if len(b) < 4 || crc32.Checksum(b[4:], castagnoli) != binary.LittleEndian.Uint32(b) {
		return fmt.Errorf("the list of runs %w", errRun)
	}
	l := list{Objects: t.objects}
	if err := gob.NewDecoder(bytes.NewReader(b[4:])).Decode(&l); err != nil {
		return err
	}
	for _, name := range l.Runs {
		r, err := openRun(t.path(name))
		if err != nil {
			return err
		}
		t.runs = append(t.runs, r)
		if err := t.readPacks(r); err != nil {
			return err
		}
	}
	return nil
}

func (t *Table) readPacks(r *run) error {
	if r.firstPack != len(t.packs) {
		return fmt.Errorf("%s does not follow the run before: %w", r.f.Name(), errRun)
	}
	in := bufio.NewReaderSize(io.NewSectionReader(r.f, r.packsAt(), int64(r.packs)*packSize), 64<<10)
	var b [packSize]byte
	t.packs = slices.Grow(t.packs, r.packs)
	for range r.packs {
		if _, err := io.ReadFull(in, b[:]); err != nil {
			return fmt.Errorf("%s: %w", r.f.Name(), err)
		}
		p := packEntry{name: pack.Name(b[:16]), size: binary.LittleEndian.Uint32(b[16:])}
		t.byName[p.name] = uint32(len(t.packs))
		t.packs = append(t.packs, p)
	}
	return nil
}

// Save writes the chunks in memory to a run, so that the next process can use them. If this fails, for example on a
// full disk, the chunks stay in memory. Add tries again when their number has doubled.
func (t *Table) Save() {
	if t.conf.Dir == "" || t.Broken() {
		return
	}
	if err := t.trySpill(); err != nil {
		t.conf.Log.Warn("the index cannot be cached, so it stays in memory", zap.Int("chunks", t.recent.len()), zap.Error(err))
		t.conf.Spill = max(t.conf.Spill, 2*t.recent.len())
	}
}

func (t *Table) trySpill() error {
	if err := os.MkdirAll(t.conf.Dir, 0o700); err != nil {
		return err
	}
	unlock, err := flock.Lock(t.path("lock"))
	if err != nil {
		return err
	}
	defer unlock()
	t.alone = t.alone || t.overtaken()
	first := len(t.packs) - len(t.places)
	w, err := t.newRun(t.recent.len(), first)
	if err != nil {
		return err
	}
	for _, at := range t.recent.sorted() {
		w.add(t.recent.entry(int(at)))
	}
	w.endBlock()
	for i, places := range t.places {
		w.pack(t.packs[first+i], places)
	}
	r, err := w.finish()
	if err != nil {
		return err
	}
	t.runs = append(t.runs, r)
	t.recent.clear()
	t.places = nil
	for n := len(t.runs); n > 1 && t.runs[n-2].n < 2*t.runs[n-1].n; n = len(t.runs) {
		if err := t.join(); err != nil {
			t.conf.Log.Warn("runs of the index could not be merged", zap.Error(err))
			break
		}
	}
	if t.alone {
		return nil
	}
	if err := t.writeList(); err != nil {
		t.conf.Log.Warn("the cache of the index cannot be kept for the next run", zap.Error(err))
		t.alone = true
	}
	return nil
}

// overtaken reports whether another process has replaced the runs of this process. Then the two no longer share files.
func (t *Table) overtaken() bool {
	for _, r := range t.runs {
		if _, err := os.Stat(r.f.Name()); err != nil {
			return true
		}
	}
	return false
}

// newRun begins a run with a random name.
func (t *Table) newRun(most, firstPack int) (*runWriter, error) {
	path := t.path(rand.Text())
	w, err := newRunWriter(path, most, firstPack)
	if err == nil && t.alone {
		err = os.Remove(path)
	}
	return w, err
}

// join merges the two newest runs.
func (t *Table) join() error {
	n := len(t.runs)
	a, b := t.runs[n-2], t.runs[n-1]
	w, err := t.newRun(a.n+b.n, a.firstPack)
	if err != nil {
		return err
	}
	x, y := &cursor{r: a}, &cursor{r: b}
	for inX, inY := x.next(), y.next(); inX || inY; {
		if !inY || inX && compare(&x.id, &y.id) <= 0 {
			w.add(&x.entry)
			inX = x.next()
		} else {
			w.add(&y.entry)
			inY = y.next()
		}
	}
	w.endBlock()
	w.packsOf(a, b)
	w.err = cmp.Or(x.err, y.err, w.err)
	r, err := w.finish()
	if err != nil {
		return err
	}
	a.f.Close()
	b.f.Close()
	t.runs = append(t.runs[:n-2], r)
	return nil
}

// writeList publishes the list of runs, and deletes all other files.
func (t *Table) writeList() error {
	l := list{Objects: t.objects}
	for _, r := range t.runs {
		l.Runs = append(l.Runs, filepath.Base(r.f.Name()))
	}
	var body bytes.Buffer
	if err := gob.NewEncoder(&body).Encode(l); err != nil {
		return err
	}
	b := append(binary.LittleEndian.AppendUint32(nil, crc32.Checksum(body.Bytes(), castagnoli)), body.Bytes()...)
	// There is no need to sync: after a power cut, damaged files are rebuilt.
	err := os.WriteFile(t.path(listName+".new"), b, 0o600)
	if err == nil {
		err = os.Rename(t.path(listName+".new"), t.path(listName))
	}
	if err != nil {
		return err
	}
	files, err := os.ReadDir(t.conf.Dir)
	for _, f := range files {
		if name := f.Name(); name != listName && name != "lock" && !slices.Contains(l.Runs, name) {
			os.Remove(t.path(name))
		}
	}
	return err
}

// forgetFiles removes the list, so that other processes do not use the files.
func (t *Table) forgetFiles() {
	if t.conf.Dir != "" && !t.conf.Private {
		os.Remove(t.path(listName))
	}
}
