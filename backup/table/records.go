package table

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
)

// perPage is the number of records in a page.
const perPage = 32

var errDamaged = errors.New("a temporary file is damaged")

// records is a list of records of equal size. The first pages stay in memory. Later pages move to a temporary file when
// they are full. If that fails, for example on a full disk, they stay in memory, too.
type records struct {
	conf  *Config
	size  int // bytes of a record
	n     int
	pages [][]byte // nil if the page is in the file; there, a CRC-32 follows it
	file  *os.File
}

func (r *records) add(record []byte) {
	if r.n%perPage == 0 {
		r.pages = append(r.pages, make([]byte, 0, perPage*r.size+crc32.Size))
	}
	last := len(r.pages) - 1
	r.pages[last] = append(r.pages[last], record...)
	if r.n++; r.n%perPage == 0 && r.n > r.conf.Spill && r.conf.Dir != "" && r.write(last) == nil {
		r.pages[last] = nil
	}
}

func (r *records) write(page int) (err error) {
	if r.file == nil {
		if r.file, err = temporary(r.conf.Dir); err != nil {
			return err
		}
	}
	b := binary.LittleEndian.AppendUint32(r.pages[page], crc32.ChecksumIEEE(r.pages[page]))
	_, err = r.file.WriteAt(b, int64(page)*int64(len(b)))
	return err
}

// temporary returns a file without a name, so that a killed process leaves nothing behind.
func temporary(dir string) (*os.File, error) {
	root, err := os.OpenRoot(dir) // Windows can remove an open file only if it was opened in this way
	if err != nil {
		return nil, err
	}
	defer root.Close()
	name := rand.Text()
	defer root.Remove(name)
	return root.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
}

// each calls fn with each record from number from up to end.
func (r *records) each(from, end int, fn func(int, []byte)) error {
	for i := from; i < end; {
		page := r.pages[i/perPage]
		if page == nil {
			n := perPage * r.size
			buffer := make([]byte, n+crc32.Size)
			if _, err := r.file.ReadAt(buffer, int64(i/perPage)*int64(len(buffer))); err != nil {
				return fmt.Errorf("%w: %w", errDamaged, err)
			}
			if page = buffer[:n]; crc32.ChecksumIEEE(page) != binary.LittleEndian.Uint32(buffer[n:]) {
				return errDamaged
			}
		}
		for stop := min(end, (i/perPage+1)*perPage); i < stop; i++ {
			fn(i, page[i%perPage*r.size:][:r.size])
		}
	}
	return nil
}

// appendNumbers appends numbers of four bytes each.
func appendNumbers(b []byte, numbers ...uint32) []byte {
	for _, n := range numbers {
		b = binary.LittleEndian.AppendUint32(b, n)
	}
	return b
}

// number returns number i of those that appendNumbers has written.
func number(b []byte, i int) uint32 { return binary.LittleEndian.Uint32(b[4*i:]) }
