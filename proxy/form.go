package proxy

import (
	"errors"
	"io"
	"math"
	"mime/multipart"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"

	"coffer/proxy/index"
	"coffer/proxy/s3"
)

// maxFormHead limits the part of a form before its file, in bytes. Amazon allows 20 KiB. The other 4 KiB are for the
// beginning of the file, which is read together with the last field.
const maxFormHead = 24 << 10

// isPostForm reports whether rq is a browser's upload form: a POST to the bucket without a subresource.
func isPostForm(rq *request) bool {
	return rq.Method == http.MethodPost && rq.bucket != "" && rq.key == "" && !rq.query.Has("delete")
}

// postForm stores the file of an upload form. Its policy, signed with an access key, says what may be uploaded.
func (p *Proxy) postForm(w http.ResponseWriter, rq *request) error {
	rq.op = &operation{name: "PostObject", write: true}
	form, file, err := p.readForm(rq)
	if err != nil {
		return err
	}
	policy, err := p.authenticateForm(rq, form)
	if err != nil {
		return err
	}
	if err := p.authorize(rq); err != nil {
		return err
	}
	return p.run(w, rq, func(p *Proxy, w http.ResponseWriter, rq *request) error {
		o, err := p.putFile(rq, form, file, policy)
		if err != nil {
			return err
		}
		return answerForm(w, rq, form, o)
	})
}

// readForm reads the fields up to the file, which comes last. The client is unknown until the fields are read. Until
// then, all forms count as one client for [admission].
func (p *Proxy) readForm(rq *request) (form map[string]string, file *multipart.Part, err error) {
	leave, err := p.admit.enter(rq.Context(), "")
	if err != nil {
		return nil, nil, err
	}
	defer leave()
	head := &formHead{ReadCloser: rq.Body, left: maxFormHead}
	rq.Body = head
	reader, err := rq.MultipartReader()
	if err != nil {
		return nil, nil, s3.ErrMalformedPOST.WithCause(err)
	}
	form = make(map[string]string)
	for {
		part, err := reader.NextPart()
		if errors.Is(err, io.EOF) {
			return nil, nil, s3.ErrInvalidArgument.WithMessage("POST requires exactly one file upload per request.")
		}
		if err != nil {
			return nil, nil, formError(err)
		}
		name := strings.ToLower(part.FormName())
		if name == "file" {
			form["file"] = part.FileName()
			head.left = math.MaxInt
			return form, part, nil
		}
		value, err := io.ReadAll(part)
		if err != nil {
			return nil, nil, formError(err)
		}
		if _, twice := form[name]; !twice {
			form[name] = string(value)
		}
	}
}

// formHead reads the fields of a form before the file. It returns an error when they are too long. left is the number
// of bytes that it may still read.
type formHead struct {
	io.ReadCloser
	left int
}

func (f *formHead) Read(b []byte) (int, error) {
	if f.left == 0 {
		return 0, s3.ErrFormTooLarge
	}
	n, err := f.ReadCloser.Read(b[:min(len(b), f.left)])
	f.left -= n
	return n, err
}

// formError returns the S3 error that ended the form, or otherwise ErrMalformedPOST.
func formError(err error) error {
	var e *s3.Error
	if errors.As(err, &e) {
		return e
	}
	return s3.ErrMalformedPOST.WithCause(err)
}

// authenticateForm verifies the signature of the policy, and the fields against the policy.
func (p *Proxy) authenticateForm(rq *request, form map[string]string) (*formPolicy, error) {
	key, err := p.verifier().VerifyForm(form)
	if err != nil {
		return nil, err
	}
	if rq.who = p.accessKey(key.ID); rq.who == nil { // the access key was removed just now
		return nil, s3.ErrAccessDenied
	}
	policy, err := parsePolicy(form["policy"])
	if err != nil {
		return nil, err
	}
	if form["key"] == "" {
		return nil, s3.ErrInvalidArgument.WithMessage("Bucket POST must contain a field named 'key'.  If it is specified, please check the order of the fields.")
	}
	rq.key = strings.ReplaceAll(form["key"], "${filename}", path.Base("/"+form["file"]))
	if err := checkKey(rq.key); err != nil {
		return nil, err
	}
	return policy, policy.check(rq.bucket, form, p.now())
}

// putFile stores the file with the attributes in the form.
func (p *Proxy) putFile(rq *request, form map[string]string, file *multipart.Part, policy *formPolicy) (*index.Object, error) {
	h := make(http.Header)
	for name, value := range form {
		if strings.HasPrefix(name, "x-amz-") || strings.HasPrefix(name, "content-") || name == "cache-control" || name == "expires" {
			h.Set(name, value)
		}
	}
	if h.Get("Content-Type") == "" {
		h.Set("Content-Type", "binary/octet-stream")
	}
	declared, err := s3.DeclaredChecksum(h)
	if err != nil {
		return nil, err
	}
	wr, err := p.newWrite(rq, h)
	if err != nil {
		return nil, err
	}
	if s := form["tagging"]; s != "" {
		var in s3.Tagging
		if err := s3.ParseXML([]byte(s), &in); err != nil {
			return nil, err
		}
		if wr.Tags, err = s3.NewTags(in.Tags, s3.MaxObjectTags); err != nil {
			return nil, err
		}
	}
	b := p.innerBody(file, -1, declared)
	b.src.least, b.src.limit = policy.minSize, policy.maxSize
	if err := b.peek(); err != nil {
		return nil, formError(err)
	}
	o, err := rq.store.Put(rq.Context(), wr, b)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = formError(err)
	}
	return o, err
}

func answerForm(w http.ResponseWriter, rq *request, form map[string]string, o *index.Object) error {
	location := "http://" + rq.Host + "/" + rq.bucket + "/" + s3.EscapePath(rq.key)
	h := w.Header()
	describeWrite(h, o.Version)
	h.Set("Etag", s3.Quote(o.ETag))
	h.Set("Location", location)
	describeChecksum(h, o)
	if to := form["success_action_redirect"]; to != "" {
		if u, err := url.Parse(to); err == nil && (u.Scheme == "http" || u.Scheme == "https") {
			q := u.Query()
			q.Set("bucket", rq.bucket)
			q.Set("key", rq.key)
			q.Set("etag", s3.Quote(o.ETag))
			u.RawQuery = q.Encode()
			h.Set("Location", u.String())
			w.WriteHeader(http.StatusSeeOther)
			return nil
		}
	}
	switch status, _ := strconv.Atoi(form["success_action_status"]); status {
	case http.StatusCreated:
		return writeXML(w, status, s3.PostResponse{Location: location, Bucket: rq.bucket, Key: rq.key, ETag: s3.Quote(o.ETag)})
	case http.StatusOK:
		w.WriteHeader(status)
	default:
		w.WriteHeader(http.StatusNoContent)
	}
	return nil
}
