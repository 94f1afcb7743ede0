package index

import (
	"fmt"
	"os"
	"sync"
)

// After a failed write to its log or manifest, Pebble's memory and the disk may differ, and it can neither continue nor be
// closed. It then calls Fatalf or panics, depending on the write. Either ends the process, which loses nothing that was
// acknowledged, just as a crash does not.

// exiting makes sure that only the first of several failed writes is reported. It is never unlocked.
var exiting sync.Mutex

// exit ends the process with one line that names the index's directory.
func exit(dir, reason string) {
	exiting.Lock()
	fmt.Fprintf(os.Stderr, "cofferd: error: the S3 gateway cannot write its index, so check the disk with %s: %s\n", dir, reason)
	os.Exit(1)
}

// exitOnDiskPanic must be deferred around each write to the database. Without it, net/http would recover from the panic, and
// later writes would wait forever for Pebble's locks.
func (ix *Index) exitOnDiskPanic() {
	cause := recover()
	if err, ok := cause.(error); ok && isSystemError(err) {
		exit(ix.path, err.Error())
	}
	if cause != nil {
		panic(cause)
	}
}

// quietLogger is Pebble's logger. It drops all messages except the fatal one, because Pebble also returns its errors.
type quietLogger struct{ dir string }

func (quietLogger) Infof(string, ...any)  {}
func (quietLogger) Errorf(string, ...any) {}

func (l quietLogger) Fatalf(format string, args ...any) { exit(l.dir, fmt.Sprintf(format, args...)) }
