package apps

import (
	"bytes"
	"errors"
)

// dumpMarkers are the comments with which dumps begin and end.
var dumpMarkers = []struct{ begin, end string }{
	{"-- PostgreSQL database dump\n", "-- PostgreSQL database dump complete"},
	{"-- PostgreSQL database cluster dump\n", "-- PostgreSQL database cluster dump complete"},
	{"-- MariaDB dump ", "-- Dump completed"},
	{"-- MySQL dump ", "-- Dump completed"},
}

// OutputChecker is a writer that checks whether a command's output is complete.
type OutputChecker struct{ head, tail []byte }

// Write implements [io.Writer].
func (o *OutputChecker) Write(p []byte) (int, error) {
	const head, tail = 100, 300 // bytes that contain the marks
	o.head = append(o.head, p[:min(len(p), head-len(o.head))]...)
	o.tail = append(o.tail, p[max(len(p)-tail, 0):]...)
	o.tail = o.tail[max(len(o.tail)-tail, 0):]
	return len(p), nil
}

// Err returns an error if the output is empty or has a dump header without the matching trailer. psql would load such
// a truncated dump and report success.
func (o *OutputChecker) Err() error {
	if len(o.head) == 0 {
		return errors.New("it printed nothing")
	}
	if !bytes.Contains(o.tail, []byte(o.trailer())) {
		return errors.New("its dump is truncated")
	}
	return nil
}

// trailer returns the comment with which a complete dump of this kind ends, or "" if the output is no known dump.
func (o *OutputChecker) trailer() string {
	for _, m := range dumpMarkers {
		if bytes.Contains(o.head, []byte(m.begin)) {
			return m.end
		}
	}
	return ""
}
