package s3

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"
)

// Namespace is the XML namespace of all S3 documents.
const Namespace = "http://s3.amazonaws.com/doc/2006-03-01/"

// Encoder returns the function that escapes object names in a listing, as selected by the request's encoding-type
// parameter. If the parameter is empty, names pass through unchanged, and the XML encoder later replaces characters
// that are illegal in XML with U+FFFD so that the response can be parsed.
func Encoder(encodingType string) (func(string) string, error) {
	switch encodingType {
	case "":
		return func(s string) string { return s }, nil
	case "url":
		return EscapePath, nil
	default:
		return nil, ErrInvalidArgument.WithMessage("Invalid Encoding Method specified in Request")
	}
}

// EscapePath percent-encodes all characters except slashes and the unreserved ones of RFC 3986.
func EscapePath(s string) string { return pathEscaper.Replace(url.QueryEscape(s)) }

var pathEscaper = strings.NewReplacer("%2F", "/", "+", "%20")

// Timestamp is a time in a document.
type Timestamp time.Time

// MarshalText truncates the time to whole seconds as S3 does, because clients compare it with the Last-Modified
// header.
func (t Timestamp) MarshalText() ([]byte, error) {
	return time.Time(t).UTC().Truncate(time.Second).AppendFormat(nil, "2006-01-02T15:04:05.000Z"), nil
}

// Limits of a request's XML document. Without them, decoding could take 30 times as much memory as the text.
const (
	maxXMLDepth    = 16
	maxXMLElements = 60_000   // CompleteMultipartUpload has 10,000 parts with a few elements each
	maxXMLToken    = 16 << 10 // bytes in a tag with its attributes, or in a text
)

// tokenLimiter fails once a decoder has read more than maxXMLToken bytes for one token.
type tokenLimiter struct {
	*bytes.Reader
	read int
}

// ReadByte is the only method that [xml.Decoder] calls.
func (l *tokenLimiter) ReadByte() (byte, error) {
	l.read++
	if l.read > maxXMLToken {
		return 0, ErrMalformedXML.WithMessage("A tag or text in the XML exceeds the limit of %d KiB.", maxXMLToken>>10)
	}
	return l.Reader.ReadByte()
}

// checkXMLLimits returns an error as soon as it finds that a document exceeds a limit or has a syntax error.
func checkXMLLimits(data []byte) error {
	source := &tokenLimiter{Reader: bytes.NewReader(data)}
	d := xml.NewDecoder(source)
	for depth, elements := 0, 0; ; source.read = 0 {
		token, err := d.RawToken()
		switch token.(type) {
		case xml.StartElement:
			depth++
			elements++
		case xml.EndElement:
			depth--
		}

		switch {
		case err == io.EOF:
			return nil
		case errors.Is(err, ErrMalformedXML):
			return err
		case err != nil:
			return ErrMalformedXML.WithCause(err)
		case depth > maxXMLDepth:
			return ErrMalformedXML.WithMessage("The XML exceeds the limit of %d nested elements.", maxXMLDepth)
		case elements > maxXMLElements:
			return ErrMalformedXML.WithMessage("The XML exceeds the limit of %d elements.", maxXMLElements)
		}
	}
}

// ParseXML decodes a document that consists of one element, with or without the namespace.
func ParseXML(data []byte, v any) error {
	if !utf8.Valid(data) {
		return ErrMalformedXML
	}
	if err := checkXMLLimits(data); err != nil {
		return err
	}
	d := xml.NewDecoder(bytes.NewReader(data))
	if err := d.Decode(v); err != nil {
		return ErrMalformedXML.WithCause(err)
	}

	// Only comments, processing instructions and white space may follow. After an error, token is nil.
	for {
		token, err := d.Token()
		if err == io.EOF {
			return nil
		}
		switch token := token.(type) {
		case xml.Comment, xml.ProcInst:
		case xml.CharData:
			if len(bytes.TrimSpace(token)) > 0 {
				return ErrMalformedXML
			}
		default:
			return ErrMalformedXML
		}
	}
}
