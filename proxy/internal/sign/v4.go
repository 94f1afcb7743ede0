package sign

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/proxy/internal/s3"
)

const (
	sigV4Algorithm = "AWS4-HMAC-SHA256"
	amzDateLayout  = "20060102T150405Z"
	maxSkew        = 15 * time.Minute
	maxExpires     = 7 * 24 * time.Hour
)

// signature is a parsed SigV4 signature from a header or a presigned URL.
type signature struct {
	accessKey string
	scope     string        // limits the signing key to one day and region
	headers   []string      // names of the signed headers, in lower case
	value     []byte        // the signature itself
	time      time.Time     // when the client signed
	expires   time.Duration // how long the signature is valid
	presigned bool
}

// signingKey derives the key that signs for a scope: DAY/REGION/s3/aws4_request.
func signingKey(secret, scope string) []byte {
	key := []byte("AWS4" + secret)
	for part := range strings.SplitSeq(scope, "/") {
		key = hmacSHA256(key, part)
	}
	return key
}

func hmacSHA256(key []byte, data string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(data))
	return h.Sum(nil)
}

func sha256Hex(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:])
}

// parseAuthorization reads "AWS4-HMAC-SHA256 Credential=..., SignedHeaders=..., Signature=..." and the time from
// X-Amz-Date or Date.
func parseAuthorization(h http.Header) (*signature, error) {
	algorithm, rest, _ := strings.Cut(h.Get("Authorization"), " ")
	if algorithm == "AWS" {
		return nil, errVersion2
	}
	if algorithm != sigV4Algorithm {
		return nil, s3.ErrInvalidRequest.WithMessage(
			"The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256.")
	}

	fields := make(map[string]string, 3)
	for field := range strings.SplitSeq(rest, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(field), "=")
		fields[name] = value
	}
	signed, err := requestTime(h)
	if err != nil {
		return nil, s3.ErrAccessDenied.WithMessage("AWS authentication requires a valid Date or x-amz-date header.")
	}

	s, err := parseSignature(fields["Credential"], fields["Signature"], signed, errHeaderMalformed)
	if err != nil {
		return nil, err
	}
	s.headers = strings.Split(fields["SignedHeaders"], ";")
	s.expires = maxSkew
	return s, nil
}

// requestTime returns when the client signed, according to its headers.
func requestTime(h http.Header) (time.Time, error) {
	if s := h.Get("X-Amz-Date"); s != "" {
		if t, err := time.Parse(amzDateLayout, s); err == nil {
			return t, nil
		}
		return parseDate(s)
	}
	return parseDate(h.Get("Date"))
}

// parseDate reads an HTTP date. It also accepts a numeric time zone, because some clients send one.
func parseDate(s string) (time.Time, error) {
	if t, err := time.Parse(time.RFC1123Z, s); err == nil {
		return t, nil
	}
	return http.ParseTime(s)
}

// parsePresigned reads the X-Amz-* parameters of a presigned URL.
func parsePresigned(q url.Values) (*signature, error) {
	signed, dateErr := time.Parse(amzDateLayout, q.Get("X-Amz-Date"))
	seconds, expiresErr := strconv.ParseUint(q.Get("X-Amz-Expires"), 10, 32)
	expires := time.Duration(seconds) * time.Second
	if q.Get("X-Amz-Algorithm") != sigV4Algorithm || dateErr != nil || expiresErr != nil || expires > maxExpires {
		return nil, errQueryMalformed.WithMessage("X-Amz-Algorithm must be AWS4-HMAC-SHA256, " +
			"X-Amz-Date a time such as 20060102T150405Z, and X-Amz-Expires a number of seconds up to a week.")
	}

	s, err := parseSignature(q.Get("X-Amz-Credential"), q.Get("X-Amz-Signature"), signed, errQueryMalformed)
	if err != nil {
		return nil, err
	}
	s.headers = strings.Split(q.Get("X-Amz-SignedHeaders"), ";")
	s.expires = expires
	s.presigned = true
	return s, nil
}

// parseSignature parses the credential and the hex signature from a header, presigned URL or upload form. The
// credential must be scoped to S3 and to the day of signing. Otherwise parseSignature returns a copy of the given S3
// error with an explanatory message.
func parseSignature(credential, value string, signed time.Time, malformed *s3.Error) (*signature, error) {
	day := signed.UTC().Format("20060102")
	accessKey, scope, _ := strings.Cut(credential, "/")
	parts := strings.Split(scope, "/")
	if len(parts) != 4 || parts[0] != day || parts[2] != "s3" || parts[3] != "aws4_request" {
		return nil, malformed.WithMessage("The credential is malformed; expecting "+
			"\"<YOUR-AKID>/%s/REGION/s3/aws4_request\".", day)
	}

	// A malformed signature matches nothing.
	raw, _ := hex.DecodeString(value)
	return &signature{accessKey: accessKey, scope: scope, value: raw, time: signed}, nil
}

// verifyV4 verifies a signature with the secret of its access key. payload is the hash that the request declares.
func (v *Verifier) verifyV4(r *http.Request, s *signature, payload string) (Verified, error) {
	if err := s.checkTime(time.Now()); err != nil {
		return Verified{}, err
	}
	if err := s.checkHeaders(r.Header); err != nil {
		return Verified{}, err
	}
	body, err := parsePayload(payload)
	if err != nil {
		return Verified{}, err
	}

	// Compute the signature even for an unknown key, so that timing does not distinguish the two errors.
	accessKey := v.Key(s.accessKey)
	key := signingKey(accessKey.secretOrDummy(), s.scope)
	matches := s.matches(r, key, payload)
	if accessKey == nil {
		return Verified{}, s3.ErrInvalidAccessKey
	}
	if !matches {
		return Verified{}, s3.ErrSignatureMismatch
	}

	// The request's signature seeds the chain of chunk signatures.
	if body.Kind == SignedChunks || body.Kind == SignedChunksTrailer {
		body.signer = &chunkSigner{key: key, date: s.date(), scope: s.scope, previous: hex.EncodeToString(s.value)}
	}
	return Verified{Key: accessKey, Payload: body}, nil
}

// date returns the time of the signature in the form of X-Amz-Date.
func (s *signature) date() string { return s.time.UTC().Format(amzDateLayout) }

// checkTime refuses a signature that is too old or lies in the future.
func (s *signature) checkTime(now time.Time) error {
	tooEarly := now.Before(s.time.Add(-maxSkew))
	tooLate := now.After(s.time.Add(s.expires))
	switch {
	case !tooEarly && !tooLate:
		return nil
	case s.presigned:
		return errExpired
	default:
		return errTimeSkewed
	}
}

// checkHeaders rejects a request if its Host header or any X-Amz- header is unsigned, because someone else may have
// set that header. X-Amz-Content-Sha256 is exempt, since its value is always signed as the payload hash.
func (s *signature) checkHeaders(h http.Header) error {
	for name := range h {
		name = strings.ToLower(name)
		mustBeSigned := strings.HasPrefix(name, "x-amz-") && name != "x-amz-content-sha256"
		if mustBeSigned && !slices.Contains(s.headers, name) {
			return s3.ErrAccessDenied.WithMessage(
				"There were headers present in the request which were not signed: %s", name)
		}
	}

	if !slices.Contains(s.headers, "host") {
		return s3.ErrAccessDenied.WithMessage("The host header is not signed.")
	}
	return nil
}

// matches reports whether s is a valid signature of r under the given signing key. payload is the body hash that the
// request declares.
func (s *signature) matches(r *http.Request, key []byte, payload string) bool {
	query := canonicalQuery(r.URL)
	headers := canonicalHeaders(r, s.headers)
	names := strings.Join(s.headers, ";")

	found := false
	for _, path := range canonicalPaths(r.URL) {
		request := strings.Join([]string{r.Method, path, query, headers, names, payload}, "\n")
		text := sigV4Algorithm + "\n" + s.date() + "\n" + s.scope + "\n" + sha256Hex(request)
		if hmac.Equal(hmacSHA256(key, text), s.value) {
			found = true
		}
	}
	return found
}

// canonicalPaths returns the encodings of the URL path that the client may have signed. The first is the AWS standard.
// Some clients escape differently, so it also returns the path as sent if that differs.
func canonicalPaths(u *url.URL) []string {
	path := u.Path
	if path == "" {
		path = "/"
	}
	canonical := s3.EscapePath(path)
	if wire := u.EscapedPath(); wire != canonical && wire != "" {
		return []string{canonical, wire}
	}
	return []string{canonical}
}

// canonicalQuery returns the query in the form that a signature covers: sorted by name and value, and without
// X-Amz-Signature.
func canonicalQuery(u *url.URL) string {
	// Query drops malformed parameters, but the gateway refuses such a request.
	q := u.Query()
	q.Del("X-Amz-Signature")
	for _, values := range q {
		slices.Sort(values)
	}
	return strings.ReplaceAll(q.Encode(), "+", "%20")
}

// canonicalHeaders formats the named headers of r for signing. Each header becomes one line of the form
// "name:value,value". Runs of white space within a value become single spaces.
func canonicalHeaders(r *http.Request, signed []string) string {
	var b strings.Builder
	for _, name := range signed {
		b.WriteString(name + ":")
		for i, value := range sentValues(r, name) {
			if i > 0 {
				b.WriteByte(',')
			}
			b.WriteString(strings.Join(strings.Fields(value), " "))
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// sentValues returns the values of a header, even if net/http has removed it from r.Header.
func sentValues(r *http.Request, name string) []string {
	if name == "host" {
		return []string{r.Host}
	}
	if values := r.Header.Values(name); len(values) > 0 {
		return values
	}

	switch {
	case name == "content-length" && r.ContentLength >= 0:
		return []string{strconv.FormatInt(r.ContentLength, 10)}
	case name == "transfer-encoding":
		return r.TransferEncoding
	case name == "expect":
		// net/http strips this header from HTTP/2 requests.
		return []string{"100-continue"}
	default:
		return nil
	}
}
