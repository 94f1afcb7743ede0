package s3_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/internal/errhint"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// The tests in this file put a relay in front of MinIO, which enforces a provider's rule that MinIO lacks.

// rule answers a request itself, or passes it on to MinIO.
type rule func(w http.ResponseWriter, r *http.Request, minio http.Handler)

// behind returns c with the address of a new relay, which uses TLS like a provider.
func behind(t *testing.T, c s3.Config, enforce rule) s3.Config {
	t.Helper()
	to, err := url.Parse(c.Endpoint)
	testfiles.Must(t, err)
	minio := httputil.NewSingleHostReverseProxy(to) // keeps Host, which is signed
	minio.ErrorLog = log.New(io.Discard, "", 0)
	relay := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { enforce(w, r, minio) }))
	t.Cleanup(relay.Close)

	c.Endpoint = relay.URL
	c.Transport = relay.Client().Transport
	c.Region = "us-east-1"
	return c
}

func mustOpen(t *testing.T, c s3.Config) *s3.Backend {
	t.Helper()
	b, err := s3.Open(t.Context(), c)
	testfiles.Must(t, err)
	return b
}

// refuse reads the request and answers with an S3 error.
func refuse(w http.ResponseWriter, r *http.Request, status int, code, message string) {
	_, _ = io.Copy(io.Discard, r.Body) // the client reports a broken connection
	w.Header().Set("X-Amz-Request-Id", "relay")
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", code, message)
}

// rewrite passes r on, and lets change alter the headers and the body of the response.
func rewrite(w http.ResponseWriter, r *http.Request, minio http.Handler, change func(http.Header, []byte) []byte) {
	answer := httptest.NewRecorder()
	minio.ServeHTTP(answer, r)
	body := change(answer.Header(), answer.Body.Bytes())
	for name, values := range answer.Header() {
		if name != "Content-Length" || r.Method == http.MethodHead {
			w.Header()[name] = values
		}
	}
	w.WriteHeader(answer.Code)
	_, _ = w.Write(body) // the client reports a broken connection
}

func isCompletion(r *http.Request) bool {
	return r.Method == http.MethodPost && r.URL.Query().Has("uploadId")
}

// uploadInOnePart stores a stream with a multipart upload.
func uploadInOnePart(t *testing.T, b *s3.Backend, name string, data []byte, o upstream.PutOptions) error {
	id := backendtest.StartMultipart(t, b, name)
	etag, err := b.PutPart(t.Context(), name, id, 1, backendtest.Stream(bytes.NewReader(data)), int64(len(data)))
	if err != nil {
		return err
	}
	_, err = b.CompleteMultipart(t.Context(), name, id, []upstream.Part{{Number: 1, ETag: etag}}, o)
	return err
}

func wantContent(t *testing.T, b *s3.Backend, name string, want []byte) {
	t.Helper()
	if got, _ := backendtest.Get(t, b, name, 0, -1); !bytes.Equal(got, want) {
		t.Errorf("%s has %d other bytes", name, len(got))
	}
}

func TestProviderRules(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	for name, test := range map[string]func(*testing.T, *testminio.Server){
		"errors of HEAD have no reason":    testHeadHasNoReason,
		"key limited to a prefix":          testKeyForPrefix,
		"default retention":                testDefaultRetention,
		"default retention without notice": testUnexpectedRetention,
		"lock without trailers":            testLockWithoutTrailers,
		"several transitions":              testSeveralTransitions,
		"uploads cannot be listed":         testHiddenUploads,
		"copies are limited":               testCopyLimit,
		"completion fails after 200":       testErrorInsideSuccess,
		"completion has no ETag":           testEmptyETag,
		"conditional writes conflict":      testConditionalConflict,
		"parts cannot be copied":           testNoPartCopy,
		"requests need the region":         testSharedRegion,
	} {
		t.Run(name, func(t *testing.T) { test(t, server) })
	}
}

// Backends that share a context ask for the region once, but neither a refusal nor the guess that follows one is remembered.
func testSharedRegion(t *testing.T, server *testminio.Server) {
	direct := s3Config(t, server)
	mustOpen(t, direct)

	var asked atomic.Int64
	c := behind(t, direct, func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
		switch {
		case r.URL.Query().Has("location"):
			switch asked.Add(1) {
			case 1:
				refuse(w, r, 403, "InvalidAccessKeyId", "The key does not exist.")
			case 2:
				refuse(w, r, 400, "InvalidArgument", "The Authorization header is invalid.")
			default:
				fmt.Fprint(w, "<LocationConstraint>eu-north-1</LocationConstraint>")
			}
		case !strings.Contains(r.Header.Get("Authorization"), "/eu-north-1/"):
			refuse(w, r, 301, "PermanentRedirect", "Use the specified endpoint.")
		default:
			minio.ServeHTTP(w, r)
		}
	})
	c.Region = ""

	ctx := s3.WithSharedRegions(t.Context())
	for i := range 5 {
		if _, err := s3.Open(ctx, c); (err != nil) != (i < 2) {
			t.Errorf("backend %d: %v", i, err)
		}
	}
	if asked.Load() != 3 {
		t.Errorf("the region was requested %d times, want 3", asked.Load())
	}
}

// Only MinIO explains a failed HEAD request in headers.
func testHeadHasNoReason(t *testing.T, server *testminio.Server) {
	c := behind(t, s3Config(t, server), func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
		if strings.HasPrefix(r.URL.Path, "/elsewhere") {
			w.Header().Set("X-Amz-Bucket-Region", "eu-north-1")
			refuse(w, r, 301, "PermanentRedirect", "Use the specified endpoint.")
			return
		}
		rewrite(w, r, minio, func(h http.Header, body []byte) []byte {
			h.Del("X-Minio-Error-Code")
			h.Del("X-Minio-Error-Desc")
			return body
		})
	})
	mustOpen(t, c)

	typo, elsewhere := c, c
	typo.SecretKey = s3.NewSecret("mistyped")
	elsewhere.Bucket = "elsewhere"
	for hint, c := range map[string]s3.Config{"secret key does not match": typo, "region eu-north-1": elsewhere} {
		b, err := s3.New(c)
		testfiles.Must(t, err)
		_, headErr := b.Head(t.Context(), "object")
		for _, err := range []error{b.Open(t.Context()), headErr} {
			if s3.IsDenied(err) || !strings.Contains(fmt.Sprint(errhint.Of(err)), hint) {
				t.Errorf("got %v with the hint %q, want %q", err, errhint.Of(err), hint)
			}
		}
	}
}

// A policy with a condition on s3:prefix forbids HeadBucket and the listing of other folders.
func testKeyForPrefix(t *testing.T, server *testminio.Server) {
	c := s3Config(t, server)
	mustOpen(t, c)
	c.Create = false
	c = behind(t, c, func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
		onBucket := strings.Trim(r.URL.Path, "/") == c.Bucket
		if onBucket && !strings.HasPrefix(r.URL.Query().Get("prefix"), "anna/") {
			refuse(w, r, 403, "AccessDenied", "Access Denied")
			return
		}
		minio.ServeHTTP(w, r)
	})

	c.Prefix = "anna/"
	mustOpen(t, c)
	c.Prefix = "ben/"
	if _, err := s3.Open(t.Context(), c); !s3.IsDenied(err) {
		t.Errorf("another user's folder: %v", err)
	}
}

// demandChecksums is Amazon's rule for a bucket with a default retention.
func demandChecksums(w http.ResponseWriter, r *http.Request, minio http.Handler) {
	summed := r.Header.Get("Content-Md5")+r.Header.Get("X-Amz-Checksum-Crc32c")+r.Header.Get("X-Amz-Trailer") != ""
	if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "fix-") && !summed {
		refuse(w, r, 400, "InvalidRequest",
			"Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock parameters")
		return
	}
	minio.ServeHTTP(w, r)
}

// Streams and parts cannot be repeated, so their first attempt must have a checksum.
func testDefaultRetention(t *testing.T, server *testminio.Server) {
	data := backendtest.Bytes(200_000)
	for _, lockIsHidden := range []bool{false, true} {
		c := s3Config(t, server)
		c.Retries = -1
		c.Lock = s3.Lock{Mode: "governance", Days: 1}
		mustOpen(t, c)
		c.Lock = s3.Lock{}

		var corrupt atomic.Bool
		b := mustOpen(t, behind(t, c, func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
			if lockIsHidden && r.URL.Query().Has("object-lock") {
				refuse(w, r, 403, "AccessDenied", "Access Denied")
				return
			}
			if corrupt.Load() {
				r.Body = &flip{r.Body, 100_000}
			}
			demandChecksums(w, r, minio)
		}))
		backendtest.Put(t, b, "small", []byte("x"), upstream.PutOptions{})

		_, err := b.Put(t.Context(), "stream", backendtest.Stream(bytes.NewReader(data)), int64(len(data)), upstream.PutOptions{})
		testfiles.Must(t, errors.Join(err, uploadInOnePart(t, b, "parts", data, upstream.PutOptions{})))
		wantContent(t, b, "stream", data)
		wantContent(t, b, "parts", data)

		id := backendtest.StartMultipart(t, b, "other")
		backendtest.PutPart(t, b, "other", id, 1, data)
		corrupt.Store(true)
		if _, err := b.PutPart(t.Context(), "other", id, 1, backendtest.Stream(bytes.NewReader(data)), int64(len(data))); err == nil {
			t.Error("the checksum of a part is not verified")
		}
	}
}

// wantSecondTryToWork stores a stream and a part, each with a new backend. The first attempt must fail only temporarily.
func wantSecondTryToWork(t *testing.T, open func() *s3.Backend) {
	t.Helper()
	data := backendtest.Bytes(200_000)
	for name, store := range map[string]func(*s3.Backend) error{
		"parts": func(b *s3.Backend) error { return uploadInOnePart(t, b, "parts", data, upstream.PutOptions{}) },
		"stream": func(b *s3.Backend) error {
			_, err := b.Put(t.Context(), "stream", backendtest.Stream(bytes.NewReader(data)), int64(len(data)), upstream.PutOptions{})
			return err
		},
	} {
		b := open()
		if first, second := store(b), store(b); !errors.Is(first, upstream.ErrUnavailable) || second != nil {
			t.Errorf("%s: got %v, and then %v", name, first, second)
			continue
		}
		wantContent(t, b, name, data)
	}
}

// If the bucket gets its lock later, the first refusal is temporary.
func testUnexpectedRetention(t *testing.T, server *testminio.Server) {
	wantSecondTryToWork(t, func() *s3.Backend { return mustOpen(t, behind(t, s3Config(t, server), demandChecksums)) })
}

// A service may verify the checksum in a header, but refuse one in a trailer or on a part of an upload that has declared
// no algorithm, as Amazon did until 2024. Without a default retention, such a bucket works without them.
func testLockWithoutTrailers(t *testing.T, server *testminio.Server) {
	wantSecondTryToWork(t, func() *s3.Backend {
		b := mustOpen(t, behind(t, s3Config(t, server), func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
			switch {
			case r.URL.Query().Has("object-lock"):
				refuse(w, r, 403, "AccessDenied", "Access Denied")
			case r.Header.Get("X-Amz-Trailer") != "":
				refuse(w, r, 400, "InvalidRequest", "Checksum Type mismatch occurred, expected checksum Type: null")
			default:
				minio.ServeHTTP(w, r)
			}
		}))
		backendtest.Put(t, b, "small", []byte("x"), upstream.PutOptions{})
		return b
	})
}

// A rule at Amazon may have several transitions. MinIO accepts only one, and only to a tier, so the relay adds them.
func testSeveralTransitions(t *testing.T, server *testminio.Server) {
	const rules = `<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter></Filter>
		<Transition><Days>90</Days><StorageClass>GLACIER</StorageClass></Transition>
		<Transition><Days>30</Days><StorageClass>STANDARD_IA</StorageClass></Transition>
		</Rule></LifecycleConfiguration>`
	b := mustOpen(t, behind(t, s3Config(t, server), func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
		if r.URL.Query().Has("lifecycle") {
			fmt.Fprint(w, rules)
			return
		}
		minio.ServeHTTP(w, r)
	}))
	if got, err := b.Lifecycle(t.Context()); got == nil || got.Archive != "GLACIER" {
		t.Errorf("got %+v, %v", got, err)
	}
}

// Uploading in parts does not need the permission to list uploads. Where that is needed, the error names it.
func testHiddenUploads(t *testing.T, server *testminio.Server) {
	b := mustOpen(t, behind(t, s3Config(t, server), func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
		if r.Method == http.MethodGet && r.URL.Query().Has("uploads") {
			refuse(w, r, 403, "AccessDenied", "Access Denied")
			return
		}
		minio.ServeHTTP(w, r)
	}))
	testfiles.Must(t, uploadInOnePart(t, b, "object", []byte("text"), upstream.PutOptions{}))

	err := b.ListMultipart(t.Context(), "", func(upstream.Upload) error { return nil })
	if !s3.IsDenied(err) || !strings.Contains(fmt.Sprint(errhint.Of(err)), "s3:ListBucketMultipartUploads") {
		t.Errorf("got %v with the hint %q", err, errhint.Of(err))
	}
}

// Backblaze limits what one request copies. The relay's limit is smaller; TestCopiesFitBackblaze checks the real one.
func testCopyLimit(t *testing.T, server *testminio.Server) {
	const limit = 5 << 20
	b := mustOpen(t, behind(t, s3Config(t, server), func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
		if r.Header.Get("X-Amz-Copy-Source") != "" && !copiesAtMost(r, limit) {
			refuse(w, r, 400, "EntityTooLarge", "The copy source is too large.")
			return
		}
		minio.ServeHTTP(w, r)
	}))
	b.SetMaxCopy(limit)
	data := backendtest.Bytes(limit + 1)
	backendtest.Put(t, b, "source", data, upstream.PutOptions{})

	_, err := b.Copy(t.Context(), "copy", "source", upstream.PutOptions{})
	testfiles.Must(t, err)
	wantContent(t, b, "copy", data)
}

// copiedRange returns the length of the range that r copies, or 0 if it names none.
func copiedRange(r *http.Request) int64 {
	var first, last int64
	if _, err := fmt.Sscanf(r.Header.Get("X-Amz-Copy-Source-Range"), "bytes=%d-%d", &first, &last); err != nil {
		return 0
	}
	return last - first + 1
}

// copiesAtMost reports whether r copies a range of up to limit bytes.
func copiesAtMost(r *http.Request, limit int64) bool {
	length := copiedRange(r)
	return length > 0 && length <= limit
}

// Amazon sends the status 200 before it joins the parts, and reports a failure in the body.
func testErrorInsideSuccess(t *testing.T, server *testminio.Server) {
	for _, code := range []string{"InternalError", "SlowDown"} {
		var failed atomic.Bool
		b := mustOpen(t, behind(t, s3Config(t, server), func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
			if isCompletion(r) && !failed.Swap(true) {
				refuse(w, r, 200, code, "Please try again.")
				return
			}
			minio.ServeHTTP(w, r)
		}))
		testfiles.Must(t, uploadInOnePart(t, b, "object", []byte(code), upstream.PutOptions{}))
		wantContent(t, b, "object", []byte(code))
	}
}

// Some releases of Ceph complete an upload without returning its ETag.
func testEmptyETag(t *testing.T, server *testminio.Server) {
	etag := regexp.MustCompile(`<ETag>.*</ETag>`)
	b := mustOpen(t, behind(t, s3Config(t, server), func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
		if !isCompletion(r) {
			minio.ServeHTTP(w, r)
			return
		}
		rewrite(w, r, minio, func(h http.Header, body []byte) []byte {
			h.Del("Etag")
			return etag.ReplaceAll(body, []byte("<ETag></ETag>"))
		})
	}))
	testfiles.Must(t, uploadInOnePart(t, b, "object", []byte("text"), upstream.PutOptions{}))
	wantContent(t, b, "object", []byte("text"))
}

// A conflict says nothing about the object. Amazon also discards an upload whose completion has conflicted.
func testConditionalConflict(t *testing.T, server *testminio.Server) {
	var conflictNext, discarded atomic.Bool
	b := mustOpen(t, behind(t, s3Config(t, server), func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
		switch {
		case r.Header.Get("If-None-Match") != "" && conflictNext.Swap(false):
			discarded.Store(isCompletion(r))
			refuse(w, r, 409, "ConditionalRequestConflict", "A conflicting operation occurred.")
		case isCompletion(r) && discarded.Load():
			refuse(w, r, 404, "NoSuchUpload", "The upload does not exist.")
		default:
			minio.ServeHTTP(w, r)
		}
	}))
	ifAbsent := upstream.PutOptions{IfAbsent: true}

	conflictNext.Store(true)
	testfiles.Must(t, putText(t, b, "object", ifAbsent))
	wantContent(t, b, "object", []byte("text"))

	conflictNext.Store(true)
	err := uploadInOnePart(t, b, "parts", []byte("text"), ifAbsent)
	if !errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, upstream.ErrExists) || errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("a discarded upload: got %v, want ErrUnavailable", err)
	}
}

// Google and Storj have no UploadPartCopy.
func testNoPartCopy(t *testing.T, server *testminio.Server) {
	for status, code := range map[int]string{400: "InvalidArgument", 501: "NotImplemented"} {
		b := mustOpen(t, behind(t, s3Config(t, server), func(w http.ResponseWriter, r *http.Request, minio http.Handler) {
			if r.URL.Query().Has("partNumber") && r.Header.Get("X-Amz-Copy-Source") != "" {
				refuse(w, r, status, code, "Parts cannot be copied.")
				return
			}
			minio.ServeHTTP(w, r)
		}))
		b.SetMaxCopy(2)
		backendtest.Put(t, b, "source", []byte("text"), upstream.PutOptions{})

		_, err := b.Copy(t.Context(), "copy", "source", upstream.PutOptions{})
		testfiles.Must(t, err)
		wantContent(t, b, "copy", []byte("text"))
		testfiles.Must(t, b.ListMultipart(t.Context(), "copy", func(u upstream.Upload) error {
			return fmt.Errorf("the upload %s is left", u.ID)
		}))
	}
}

// Backblaze copies at most 5 GB with one request, which is less than Amazon's 5 GiB. No real object of that size is
// affordable, so the responses are scripted.
func TestCopiesFitBackblaze(t *testing.T) {
	const size, limit = 5 << 30, 5_000_000_000
	var copied int64
	b := scripted(t, s3.Config{}, func(r *http.Request) *http.Response {
		if r.Header.Get("X-Amz-Copy-Source") != "" {
			if !copiesAtMost(r, limit) {
				return newResponse(r, 400, "EntityTooLarge")
			}
			copied += copiedRange(r)
		}
		response := newSuccess(r, "etag", "<Result><Bucket>bucket</Bucket><UploadId>id</UploadId><ETag>etag</ETag></Result>")
		response.Header.Set("Content-Length", strconv.FormatInt(size, 10))
		return response
	})
	if _, err := b.Copy(t.Context(), "copy", "source", upstream.PutOptions{}); err != nil || copied != size {
		t.Errorf("copied %d bytes: %v", copied, err)
	}
}

// A part of 5 GiB grows when it is encrypted. It is refused for good, before any of it is read.
func TestPartIsTooLarge(t *testing.T) {
	b, w := openUnreachable(t, -1)
	_, err := b.PutPart(t.Context(), "object", "id", 1, strings.NewReader(""), upstream.MaxPut+1)
	if !errors.Is(err, upstream.ErrTooLarge) || w.count() > 0 {
		t.Errorf("got %v after %d requests", err, w.count())
	}
}
