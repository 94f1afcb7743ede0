package proxy

import (
	"errors"
	"io"
	"math"
	"mime/multipart"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/internal/sign"
)

const (
	// maxFormFields limits the size of a form's fields before the file, and separately after it. Amazon allows 20
	// KiB; the extra 4 KiB cover the start of the file, which is read along with the last field.
	maxFormFields = 24 << 10

	// maxUnverifiedForms limits how many forms are parsed concurrently. The signature is one of the fields, so this
	// bounds the memory that unauthenticated clients can use.
	maxUnverifiedForms = 512
)

var errOneFile = s3.ErrInvalidArgument.WithMessage("POST requires exactly one file upload per request.")

// form is the body of a POST upload: a number of fields followed by one file, whose content Read returns.
type form struct {
	fields map[string]string // by their names in lower case
	policy *s3.Policy

	body  *limitedReader // of the request
	parts *multipart.Reader
	file  *multipart.Part
	size  int64 // bytes of the file so far
	err   error // returned by all later reads
}

// verifyForm reads the fields of an upload form and verifies its signature and policy. It returns the fields as
// headers and makes the file the body of rq, so that the request can be handled like a PUT.
func (e *Endpoint) verifyForm(rq *request, verifier *sign.Verifier) (sign.Verified, error) {
	f, err := e.readForm(rq)
	if err != nil {
		return sign.Verified{}, err
	}
	key, err := verifier.VerifyForm(f.fields)
	if err != nil {
		return sign.Verified{}, err
	}
	if err := f.check(rq.bucket); err != nil {
		return sign.Verified{}, err
	}
	headers, err := f.headers()
	if err != nil {
		return sign.Verified{}, err
	}

	// The signature does not cover the headers of the request, so they must not become attributes of the object.
	rq.Header = http.Header{"X-Forwarded-Proto": rq.Header["X-Forwarded-Proto"], forwardedFor: rq.Header[forwardedFor]}
	rq.Body = io.NopCloser(f)
	rq.ContentLength = -1
	rq.form = f
	rq.key = f.fields["key"]
	return sign.Verified{Key: key, Headers: headers}, nil
}

// readForm reads the fields that precede the file.
func (e *Endpoint) readForm(rq *request) (*form, error) {
	unverified := e.unverifiedForms.Add(1)
	defer e.unverifiedForms.Add(-1)
	if unverified > maxUnverifiedForms {
		return nil, s3.ErrSlowDown.WithMessage("Too many concurrent form uploads: the limit is %d. Please try again later.",
			maxUnverifiedForms)
	}

	f := &form{fields: make(map[string]string), body: &limitedReader{from: rq.Body, left: maxFormFields}}
	rq.Body = io.NopCloser(f.body)
	var err error
	f.parts, err = rq.MultipartReader()
	if err != nil {
		return nil, formError(err)
	}

	for {
		// NextPart would decode quoted-printable content, which S3 stores as it arrives.
		part, err := f.parts.NextRawPart()
		if err == io.EOF {
			return nil, errOneFile
		}
		if err != nil {
			return nil, formError(err)
		}

		name := strings.ToLower(part.FormName())
		if name == "file" {
			// The limit for fields does not apply to the file.
			f.file = part
			f.body.left = math.MaxInt64
			return f, nil
		}
		value, err := io.ReadAll(part)
		if err != nil {
			return nil, formError(err)
		}
		if earlier, ok := f.fields[name]; ok && earlier != string(value) {
			return nil, s3.ErrInvalidArgument.WithMessage("The form has several values for the field '%s'.", name)
		}
		f.fields[name] = string(value)
	}
}

// check validates the form's object key and checks its fields against its policy. Before doing so, it expands
// ${filename}. The policy sees the bucket from the URL as the "bucket" field.
func (f *form) check(bucket string) (err error) {
	f.policy, err = s3.ParsePolicy(f.fields["policy"])
	if err != nil {
		return err
	}

	if err := f.insertFilename(); err != nil {
		return err
	}
	key := f.fields["key"]
	if key == "" {
		return s3.ErrInvalidArgument.WithMessage("Bucket POST must contain a field named 'key'. " +
			"If it is specified, please check the order of the fields.")
	}
	if err := checkKey(key); err != nil {
		return err
	}
	if named, ok := f.fields["bucket"]; ok && named != bucket {
		return s3.ErrAccessDenied.WithMessage("The bucket in the form does not match the URL.")
	}

	f.fields["bucket"] = bucket
	return f.policy.Check(f.fields, time.Now())
}

// insertFilename replaces ${filename} in all fields with the name of the file.
func (f *form) insertFilename() error {
	// Some browsers send the whole path of a file.
	filename := f.file.FileName()
	filename = filename[strings.LastIndexAny(filename, `/\`)+1:]

	const variable = "${filename}"

	// Bound the expansion, since a long name repeated many times could use a lot of memory.
	added := 0
	for name, value := range f.fields {
		added += strings.Count(value, variable) * len(filename)
		if added > maxFormFields {
			return s3.ErrFormTooLarge
		}
		f.fields[name] = strings.ReplaceAll(value, variable, filename)
	}
	return nil
}

// headers returns the headers of a PUT that stores the same object as the form.
func (f *form) headers() (http.Header, error) {
	h := make(http.Header)
	for name, value := range f.fields {
		switch {
		case name == "acl":
			h.Set("X-Amz-Acl", value)
		case name == "tagging":
			var tagging s3.Tagging
			if err := s3.ParseXML([]byte(value), &tagging); err != nil {
				return nil, err
			}
			tags, err := tagging.Encode(s3.MaxObjectTags)
			if err != nil {
				return nil, err
			}
			h.Set("X-Amz-Tagging", tags)
		case name == "cache-control", name == "expires",
			strings.HasPrefix(name, "content-"), strings.HasPrefix(name, "x-amz-"):
			// A GET returns the value as a header, and clients refuse a response with control characters there.
			if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
				return nil, s3.ErrInvalidArgument.WithMessage("The field %q is not valid as an HTTP header.", name)
			}
			h.Set(name, value)
		}
	}
	return h, nil
}

// Read returns the content of the file. It returns io.EOF only if the policy allows the size of the file, and the rest
// of the form is well-formed.
func (f *form) Read(b []byte) (int, error) {
	if f.err != nil {
		return 0, f.err
	}

	n, err := f.file.Read(b)
	f.size += int64(n)
	switch {
	case f.size > f.policy.MaxSize:
		f.err = s3.ErrEntityTooLarge.WithMessage("The file exceeds the %d bytes that the form's policy allows.", f.policy.MaxSize)
	case err == io.EOF && f.size < f.policy.MinSize:
		f.err = s3.ErrEntityTooSmall.WithMessage("The file lacks the %d bytes that the form's policy requires.", f.policy.MinSize)
	case err == io.EOF:
		f.err = f.readRest()
	case err != nil:
		f.err = formError(err)
	}
	return n, f.err
}

// readRest consumes the remainder of the form and returns io.EOF on success. Like S3, it ignores fields after the
// file, such as the submit button, but rejects a second file.
func (f *form) readRest() error {
	f.body.left = maxFormFields
	for {
		part, err := f.parts.NextRawPart()
		if err == io.EOF {
			break
		}
		if err != nil {
			return formError(err)
		}
		if part.FileName() != "" || strings.EqualFold(part.FormName(), "file") {
			return errOneFile
		}
	}

	// RFC 2046 says that text after the last boundary has no meaning.
	if _, err := io.Copy(io.Discard, f.body); err != nil {
		return err
	}
	return io.EOF
}

// limitedReader fails when more than left bytes are read.
type limitedReader struct {
	from io.Reader
	left int64
}

func (r *limitedReader) Read(b []byte) (int, error) {
	if r.left == 0 {
		return 0, s3.ErrFormTooLarge
	}
	n, err := r.from.Read(b[:min(int64(len(b)), r.left)])
	r.left -= int64(n)
	return n, err
}

// formError returns the S3 error within err, or otherwise ErrMalformedPOST.
func formError(err error) error {
	if known, ok := errors.AsType[*s3.Error](err); ok {
		return known
	}

	// Omit the cause, which may be io.EOF and would then be mistaken for the end of the file.
	return s3.ErrMalformedPOST
}

// postObject stores the file of an upload form.
func (e *Endpoint) postObject(w http.ResponseWriter, rq *request) error {
	o, err := storeBody(w.Header(), rq)
	if err != nil {
		return err
	}

	if target := redirectURL(rq, o); target != "" {
		w.Header().Set("Location", target)
		w.WriteHeader(http.StatusSeeOther)
		return nil
	}

	location := e.location(rq)
	w.Header().Set("Location", location)
	switch rq.form.fields["success_action_status"] {
	case "200":
		w.WriteHeader(http.StatusOK)
	case "201":
		out := s3.PostResponse{Location: location, Bucket: rq.bucket, Key: rq.key, ETag: s3.Quote(o.ETag)}
		return writeXML(w, http.StatusCreated, out)
	default:
		w.WriteHeader(http.StatusNoContent)
	}
	return nil
}

// redirectURL returns the URL to redirect to after uploading o, or "" if there is none. Like S3, it ignores an
// invalid URL.
func redirectURL(rq *request, o *index.Object) string {
	target, err := url.Parse(rq.form.fields["success_action_redirect"])
	if err != nil || (target.Scheme != "http" && target.Scheme != "https") {
		return ""
	}

	query := target.Query()
	query.Set("bucket", rq.bucket)
	query.Set("key", rq.key)
	query.Set("etag", s3.Quote(o.ETag))
	target.RawQuery = query.Encode()
	return target.String()
}
