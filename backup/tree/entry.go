package tree

import (
	"bytes"
	"encoding/binary"
	"strings"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/field"
)

// minEntry is the length of the shortest entry, a FIFO with a name of one byte.
const minEntry = 12

func appendNode(b []byte, kind byte, count int, body []byte) []byte {
	b = append(b, version, kind)
	b = binary.AppendUvarint(b, uint64(count))
	return append(b, body...)
}

func appendString[S string | []byte](b []byte, s S) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendTime(b []byte, t Time) []byte {
	return binary.AppendUvarint(binary.AppendVarint(b, t.Sec), uint64(t.Nsec))
}

// Append appends the encoded entry.
func (e *Entry) Append(b []byte) []byte {
	flags := e.Flags &^ (hasXattr | hasHoles)
	if len(e.Xattrs) > 0 {
		flags |= hasXattr
	}
	if len(e.Holes) > 0 && e.Type == File {
		flags |= hasHoles
	}

	b = appendString(b, e.Name)
	b = append(b, byte(e.Type), flags)
	b = binary.AppendUvarint(b, uint64(e.Mode))
	b = binary.AppendUvarint(b, uint64(e.UID))
	b = binary.AppendUvarint(b, uint64(e.GID))
	b = appendTime(b, e.Mtime)
	b = appendTime(b, e.Ctime)
	b = binary.AppendUvarint(b, e.Inode)
	if flags&Linked != 0 {
		b = binary.AppendUvarint(b, e.Device)
	}

	switch e.Type {
	case File:
		b = binary.AppendUvarint(b, uint64(e.Size))
		b = binary.AppendUvarint(b, uint64(len(e.Content)))
		for i := range e.Content {
			b = append(b, e.Content[i][:]...)
		}
		if flags&hasHoles != 0 {
			b = binary.AppendUvarint(b, uint64(len(e.Holes)))
			for _, h := range e.Holes {
				b = binary.AppendUvarint(b, uint64(h.Off))
				b = binary.AppendUvarint(b, uint64(h.Len))
			}
		}
	case Dir:
		b = append(b, e.Subtree[:]...)
		b = binary.AppendUvarint(b, uint64(e.Size))
		b = binary.AppendUvarint(b, e.Count)
	case Symlink:
		b = appendString(b, e.Target)
	case CharDevice, BlockDevice:
		b = binary.AppendUvarint(b, uint64(e.Major))
		b = binary.AppendUvarint(b, uint64(e.Minor))
	}

	if flags&hasXattr != 0 {
		b = binary.AppendUvarint(b, uint64(len(e.Xattrs)))
		for _, x := range e.Xattrs {
			b = appendString(appendString(b, x.Name), x.Value)
		}
	}
	return b
}

// decoder reads the fields of a node. Its entries share memory, because per-entry allocations would take longer than
// the decoding itself.
type decoder struct {
	field.Reader
	text  string     // everything that Reader reads; if it is empty, each string gets its own memory
	ids   []chunk.ID // the content of the entries so far
	value []byte     // of the last extended attribute, which the next one often repeats
}

// string reads a length-prefixed string as a substring of d.text if possible, which saves an allocation.
func (d *decoder) string() string {
	n := d.Length(1)
	b := d.Bytes(n)
	if d.Err() != nil {
		return ""
	}
	if d.text == "" {
		return string(b)
	}
	end := len(d.text) - len(d.Rest())
	return d.text[end-n : end]
}

// allocIDs returns a slice of n IDs, carved out of d.ids if possible to save an allocation.
func (d *decoder) allocIDs(n int) []chunk.ID {
	if n > cap(d.ids)-len(d.ids) {
		return make([]chunk.ID, n)
	}
	first := len(d.ids)
	d.ids = d.ids[:first+n]
	return d.ids[first:len(d.ids):len(d.ids)]
}

func (d *decoder) name() string {
	s := d.string()
	reserved := s == "" || s == "." || s == ".."
	forbiddenByte := strings.IndexByte(s, '/') >= 0 || strings.IndexByte(s, 0) >= 0
	if reserved || forbiddenByte || len(s) > MaxName {
		d.Fail("name")
	}
	return s
}

func (d *decoder) time() Time {
	t := Time{Sec: d.Varint(), Nsec: d.Uint32()}
	if t.Nsec > 999_999_999 {
		d.Fail("time")
	}
	return t
}

// entry reads an entry into e. It is the inverse of [Entry.Append].
func (d *decoder) entry(e *Entry) {
	e.Name = d.name()
	head := d.Bytes(2)
	e.Type = Type(head[0])
	flags := head[1]
	if flags&^knownFlags != 0 {
		d.Fail("flags")
	}
	e.Flags = flags &^ (hasXattr | hasHoles)

	e.Mode = d.Uint32()
	e.UID = d.Uint32()
	e.GID = d.Uint32()
	if e.Mode > 0o7777 {
		d.Fail("mode")
	}
	e.Mtime = d.time()
	e.Ctime = d.time()
	e.Inode = d.Uvarint()
	if flags&Linked != 0 {
		e.Device = d.Uvarint()
	}

	if flags&hasHoles != 0 && e.Type != File {
		d.Fail("holes")
	}
	d.content(e, flags)
	if flags&hasXattr != 0 {
		d.xattrs(e)
	}
}

// content reads the fields that depend on the type.
func (d *decoder) content(e *Entry, flags uint8) {
	switch e.Type {
	case File:
		e.Size = d.Int64()
		if n := d.Length(32); n > 0 {
			e.Content = d.allocIDs(n)
		}
		for i := range e.Content {
			e.Content[i] = chunk.ID(d.Bytes(32))
		}
		if flags&hasHoles != 0 {
			d.holes(e)
		}
	case Dir:
		e.Subtree = chunk.ID(d.Bytes(32))
		e.Size = d.Int64()
		e.Count = d.Uvarint()
	case Symlink:
		e.Target = d.string()
	case FIFO:
	case CharDevice, BlockDevice:
		e.Major = d.Uint32()
		e.Minor = d.Uint32()
	default:
		d.Fail("type")
	}
}

// holes reads a non-empty list of holes, which must be sorted, non-adjacent and within the file.
func (d *decoder) holes(e *Entry) {
	e.Holes = make([]Hole, d.Length(2))
	end := int64(-1)
	for i := range e.Holes {
		h := Hole{Off: d.Int64(), Len: d.Int64()}
		if d.Err() != nil {
			return
		}
		if h.Off <= end || h.Len <= 0 || h.Off > e.Size || h.Len > e.Size-h.Off {
			d.Fail("holes")
			return
		}
		e.Holes[i] = h
		end = h.Off + h.Len
	}
	if len(e.Holes) == 0 {
		d.Fail("holes")
	}
}

// xattrs reads a non-empty list of extended attributes, which must be sorted by name.
func (d *decoder) xattrs(e *Entry) {
	e.Xattrs = make([]Xattr, d.Length(2))
	last := ""
	for i := range e.Xattrs {
		name := d.string()
		value := d.Bytes(d.Length(1))
		if !bytes.Equal(value, d.value) {
			d.value = append([]byte(nil), value...)
		}
		e.Xattrs[i] = Xattr{Name: name, Value: d.value[:len(d.value):len(d.value)]}
		if name <= last {
			d.Fail("extended attributes")
			return
		}
		last = name
	}
	if len(e.Xattrs) == 0 {
		d.Fail("extended attributes")
	}
}
