package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"regexp"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"golang.org/x/term"

	"coffer/app/op"
	"coffer/internal/human"
)

// maxLine limits the length of an answer.
const maxLine = 4096

// printText prints a line of human-readable output, unless --json is set. If the line cannot be written, the command
// continues but fails in the end.
func (c *cli) printText(format string, args ...any) {
	if c.json {
		return
	}
	if _, err := fmt.Fprintln(c.out, human.Printable(fmt.Sprintf(format, args...))); err != nil {
		c.outErr.Store(&err)
	}
}

// note is like printText but writes to standard error, for messages that are not part of the result.
func (c *cli) note(format string, args ...any) {
	if !c.json {
		fmt.Fprintln(c.err, human.Printable(fmt.Sprintf(format, args...)))
	}
}

// table returns a writer that aligns tab-terminated columns. Call Flush after the last line. With --json, the output
// is discarded.
func (c *cli) table() *tabwriter.Writer {
	out := c.out
	if c.json {
		out = io.Discard
	}
	return tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)
}

// emitJSON prints v as JSON if --json is set.
func (c *cli) emitJSON(v any) error {
	if c.json {
		return c.printJSON(v)
	}
	return nil
}

// printError writes an error, and below it what to do.
func (c *cli) printError(err error) {
	mark := "✗"
	// See no-color.org for this variable.
	if c.supportsEscapes() && os.Getenv("NO_COLOR") == "" {
		mark = "\x1b[1;31m✗\x1b[0m"
	}
	for _, line := range errorLines(err) {
		fmt.Fprintf(c.err, "%s %s\n", mark, human.Sentence(line))
	}
	_, remedy := op.Explain(err)
	for _, step := range remedy {
		fmt.Fprintf(c.err, "  %s\n", step)
	}
}

// errorLines returns a line for each of the errors that [errors.Join] has combined in err. Any other line break may come
// from a file name.
func errorLines(err error) []string {
	whole := human.Line(err.Error())
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		var lines []string
		for _, part := range joined.Unwrap() {
			lines = append(lines, errorLines(part)...)
		}

		// A format with several %w verbs also wraps a list, but has a text of its own.
		if strings.Join(lines, " ") == whole {
			return lines
		}
	}
	return []string{whole}
}

// supportsEscapes reports whether messages go to a terminal that understands escape codes.
func (c *cli) supportsEscapes() bool {
	return isTerminal(c.err) && os.Getenv("TERM") != "dumb" && enableEscapes(c.err)
}

func isTerminal(f any) bool {
	file, ok := f.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// printJSON prints the result of a command.
func (c *cli) printJSON(v any) error {
	c.jsonPending = false

	// prepareJSON changes its argument, so it needs a pointer.
	all := reflect.New(reflect.TypeOf(v))
	all.Elem().Set(reflect.ValueOf(v))
	prepareJSON(all)

	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetIndent("", "  ")
	if err := e.Encode(all.Interface()); err != nil {
		return err
	}

	// Replace each marked byte with its escape. See firstMark.
	_, err := c.out.Write(markedByte.ReplaceAllFunc(b.Bytes(), func(m []byte) []byte {
		r, _ := utf8.DecodeRune(m)
		return fmt.Appendf(nil, `\udc%02x`, r-firstMark)
	}))
	return err
}

// Paths may contain bytes that are not valid UTF-8. To keep distinct paths distinct in JSON, such bytes are written
// as \udc80 to \udcff, like Python's "surrogateescape". The encoder cannot produce those escapes, so markBytes first
// maps each byte b to the private-use character firstMark + b.
const firstMark = 0x10ff00

var markedByte = regexp.MustCompile(`[\x{10ff80}-\x{10ffff}]`)

// markBytes replaces each invalid UTF-8 byte in s with a private-use character, so that the byte survives JSON
// encoding and can be escaped afterwards. See [firstMark].
func markBytes(s string) string {
	var b strings.Builder
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		if r == utf8.RuneError && n == 1 {
			r = firstMark + rune(s[0])
		}
		b.WriteRune(r)
		s = s[n:]
	}
	return b.String()
}

// readLine reads a line from the terminal.
func (c *cli) readLine(ctx context.Context, prompt string) (string, error) {
	fmt.Fprint(c.err, prompt)
	return c.readUntilDone(ctx, func() (string, error) {
		var line []byte
		one := make([]byte, 1)
		// Read single bytes, because the next line may be a password that readHidden must read.
		for {
			n, err := c.in.Read(one)
			complete := (n == 1 && one[0] == '\n') || (err == io.EOF && len(line) > 0)
			if complete {
				return strings.TrimSpace(string(line)), nil
			}
			if err != nil {
				return "", fmt.Errorf("reading from the terminal: %w", err)
			}
			line = append(line, one[:n]...)
			if len(line) > maxLine {
				return "", errors.New("the line is too long")
			}
		}
	})
}

// readHidden reads a line without showing it.
func (c *cli) readHidden(ctx context.Context, prompt string) (string, error) {
	fd := int(c.in.Fd())
	before, err := term.GetState(fd)
	if err == nil {
		// Turn the echo off before the prompt, so a fast typist's password stays hidden.
		err = disableEcho(fd)
	}
	if err != nil {
		return "", fmt.Errorf("reading from the terminal: %w", err)
	}

	fmt.Fprint(c.err, prompt)
	defer fmt.Fprintln(c.err)
	s, err := c.readUntilDone(ctx, func() (string, error) {
		b, err := term.ReadPassword(fd)
		return string(b), err
	})
	if err := errors.Join(err, term.Restore(fd, before)); err != nil {
		return "", fmt.Errorf("reading from the terminal: %w", err)
	}
	return s, nil
}

// readUntilDone returns the result of read, or an error if ctx is done first. In that case read, which cannot be
// interrupted, keeps running until the program exits.
func (c *cli) readUntilDone(ctx context.Context, read func() (string, error)) (string, error) {
	type answer struct {
		s   string
		err error
	}

	done := make(chan answer, 1)
	go func() {
		s, err := read()
		done <- answer{s, err}
	}()
	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case r := <-done:
		return r.s, r.err
	}
}

// prepareJSON modifies v recursively for JSON encoding. It replaces nil slices with empty ones, so that they appear
// as [] rather than null, and preserves invalid UTF-8 in strings with [markBytes].
func prepareJSON(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		prepareJSON(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			// The exported fields of an embedded struct can be set, even if its type is not exported.
			f := v.Field(i)
			embedded := v.Type().Field(i).Anonymous && f.Kind() == reflect.Struct
			if f.CanSet() || embedded {
				prepareJSON(f)
			}
		}
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			v.SetString(markBytes(v.String()))
		}
	case reflect.Slice:
		if v.IsNil() {
			v.Set(reflect.MakeSlice(v.Type(), 0, 0))
		}
		for i := range v.Len() {
			prepareJSON(v.Index(i))
		}
	}
}
