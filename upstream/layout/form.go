package layout

import (
	"errors"
	"io"
	"io/fs"
	"strings"

	"coffer/internal/errhint"
	"coffer/upstream"
)

// Form says how a folder stores its objects.
type Form int

const (
	// Native is the form that coffer writes.
	Native Form = iota
	// Download is a bucket that another program has copied into a folder. Its files have neither "=" nor a tail.
	Download
	// Unknown is a folder whose Marker does not contain Version. It is read like Native, because the marker may
	// merely be damaged, and coffer.json stops readers if the layout really is newer.
	Unknown
)

// ErrDownload means that a caller tried to change a [Download].
var ErrDownload = errors.New("this folder is a downloaded bucket, so it is read-only")

// ErrUnknown means that a caller tried to change a folder of the form [Unknown].
var ErrUnknown = errhint.With(errors.New("this folder has an unknown layout, so it is read-only"),
	"Install a newer coffer. If there is none, the file "+Marker+" at the target is damaged: delete it.")

// Detect determines whether a folder was written by coffer ([Native]) or copied from a bucket by another program
// ([Download]). It decides by which files exist. The stat callback must return nil for an existing path and
// [fs.ErrNotExist] for a missing one. After any other error, the result is Native.
func Detect(stat func(path string) error) Form {
	lacks := func(path string) bool { return errors.Is(stat(path), fs.ErrNotExist) }
	if stat(Download.TargetFile()) == nil && lacks(Native.TargetFile()) && lacks(Marker) {
		return Download
	}
	return Native
}

// TargetFile returns the relative path at which coffer.json is stored. That file identifies a folder as a backup
// target, even if the hidden [Marker] file was lost in copying.
func (f Form) TargetFile() string { return f.Path("coffer.json") }

// Path returns the relative path of the named object's file. In a downloaded bucket, the path lacks the "=" suffix
// that native files have.
func (f Form) Path(name string) string {
	if f == Download {
		return encodeSegments(name)
	}
	return Path(name)
}

// Size returns an object's size, given the length of its file. It assumes that the object has no metadata.
func (f Form) Size(length int64) int64 {
	if f == Download {
		return length
	}
	return max(length-TailSize, 0)
}

// CheckWritable returns [ErrDownload] or [ErrUnknown] for a folder that coffer must not change.
func (f Form) CheckWritable() error {
	switch f {
	case Download:
		return ErrDownload
	case Unknown:
		return ErrUnknown
	}
	return nil
}

// A Describer returns Size, ETag and Meta of the object in a file of length bytes.
type Describer func(form Form, file io.ReaderAt, length int64) (upstream.Info, error)

// Strict is a Describer that rejects a native file whose trailer is invalid. Head must use it, because writers call
// Head to confirm that an object is stored, and must not rely on a partially written file.
func Strict(form Form, file io.ReaderAt, length int64) (upstream.Info, error) {
	if form == Download {
		return upstream.Info{Size: length}, nil
	}
	return ReadTail(file, length)
}

// Salvageable reports whether the named object may still be readable after [Strict] rejected its file with err. This is
// true of a backup repository's files with a damaged trailer. They can be read with [WithoutTail], because they have no
// metadata and their readers verify the content.
func Salvageable(name string, err error) bool {
	return errors.Is(err, upstream.ErrDamaged) && strings.HasPrefix(name, "repo/")
}

// WithoutTail is the Describer for a file whose trailer is damaged. It derives the object's size from the length of
// the file, and returns no ETag or metadata. If the file is too short to have any content, it falls back to [Strict].
func WithoutTail(form Form, file io.ReaderAt, length int64) (upstream.Info, error) {
	if size := form.Size(length); size > 0 {
		return upstream.Info{Size: size}, nil
	}
	return Strict(form, file, length)
}
