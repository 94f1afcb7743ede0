// Package textfile reads the small text files that users write or name, such as settings and certificates.
package textfile

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// maxSize is far more than any such file needs, and far less than a disk image that was named by mistake.
const maxSize = 16 << 20

// ErrTooLarge means that a file is too large to be the one that the user meant.
var ErrTooLarge = errors.New("is larger than 16 MiB, so it cannot be the right file")

// Read returns the content of a file as UTF-8. A byte order mark, which Windows editors and PowerShell write, selects the
// encoding and is removed. Without one, the bytes are returned as they are.
func Read(file string) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	tooLarge := fmt.Errorf("%s %w", file, ErrTooLarge)
	if info.Size() > maxSize {
		return nil, tooLarge
	}

	// Pipes and devices report no size.
	raw, err := io.ReadAll(io.LimitReader(f, maxSize+1))
	if err != nil {
		return nil, err
	}
	if len(raw) > maxSize {
		return nil, tooLarge
	}

	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	if err != nil {
		return nil, fmt.Errorf("decoding %s: %w", file, err)
	}
	return text, nil
}
