package s3_test

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/internal/errhint"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/upstream"
	"coffer/upstream/internal/staging"
	"coffer/upstream/s3"
)

// The tests in this file make MinIO behave as the documentation and the bug reports of providers describe them.
// docs/reference/providers.md lists the differences.

// openWith opens a bucket whose requests pass through before, which may answer them.
func openWith(t *testing.T, c s3.Config, before func(*http.Request) (*http.Response, error)) *s3.Backend {
	t.Helper()
	w := &faultyTransport{}
	c.Transport, c.Retries, c.Region = w, -1, "us-east-1"
	b, err := s3.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	w.reset(func(_ int, r *http.Request) (*http.Response, error) { return before(r) }, nil)
	return b
}

func page(r *http.Request, status int, body string, header ...string) *http.Response {
	h := http.Header{"Content-Length": {strconv.Itoa(len(body))}}
	for pair := range slices.Chunk(header, 2) {
		h.Set(pair[0], pair[1])
	}
	return &http.Response{
		StatusCode: status, Header: h, Body: io.NopCloser(strings.NewReader(body)), ContentLength: int64(len(body)), Request: r,
	}
}

func putText(t *testing.T, b upstream.Backend, name string, o upstream.PutOptions) error {
	_, err := b.Put(t.Context(), name, strings.NewReader("text"), 4, o)
	return err
}

func TestProviderErrors(t *testing.T) { synctest.Test(t, testProviderErrors) }

func testProviderErrors(t *testing.T) {
	b, w := openUnreachable(t, -1)
	for _, tt := range []struct {
		provider      string
		status        int
		code, message string
		want          error
		hint          string
	}{
		{"AWS", 403, "InvalidObjectState", "The operation is not valid for the object's storage class", upstream.ErrArchived, "Nothing is lost"},
		{"B2", 403, "AccessDenied", "Cannot upload files, storage cap exceeded.", upstream.ErrFull, "Raise the limit"},
		{"B2", 403, "AccessDenied", "Cannot download file, download bandwidth or transaction (Class B) cap exceeded.", upstream.ErrRetrievalBlocked, "Raise the limit"},
		{"Garage", 403, "AccessDenied", "Forbidden: Bucket size quota is reached, maximum total size of objects for this bucket: 1.", upstream.ErrFull, "Raise the limit"},
		{"R2", 401, "Unauthorized", "", upstream.ErrDenied, ""},
		{"R2", 429, "TooManyRequests", "", upstream.ErrUnavailable, ""},
		{"Wasabi", 400, "StorageQuotaExceeded", "", upstream.ErrFull, ""},
		{"Wasabi", 403, "RequestRateLimitExceeded", "", upstream.ErrUnavailable, ""},
		{"Wasabi", 410, "ConnectionClosed", "", upstream.ErrUnavailable, ""},
		{"Hetzner", 403, "QuotaExceeded", "", upstream.ErrFull, ""},
		{"Storj", 403, "StorageLimitExceeded", "", upstream.ErrFull, "Raise the limit"},
		{"Storj", 403, "SegmentsLimitExceeded", "", upstream.ErrFull, "Raise the limit"},
		{"Storj", 403, "BandwidthLimitExceeded", "", upstream.ErrRetrievalBlocked, "Raise the limit"},
	} {
		w.reset(func(_ int, r *http.Request) (*http.Response, error) {
			return page(r, tt.status, "<Error><Code>"+tt.code+"</Code><Message>"+tt.message+"</Message></Error>"), nil
		}, nil)
		_, getErr := backendtest.GetError(t, b, "object", 0, -1)
		for _, err := range []error{getErr, putText(t, b, "object", upstream.PutOptions{})} {
			kinds := []error{
				upstream.ErrArchived, upstream.ErrFull, upstream.ErrDenied, upstream.ErrUnavailable, upstream.ErrDamaged,
				upstream.ErrNotExist, upstream.ErrRetrievalBlocked,
			}
			wrongKind := slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) != errors.Is(tt.want, kind) })
			if err == nil || wrongKind || s3.IsDenied(err) || !strings.Contains(fmt.Sprint(errhint.Of(err)), tt.hint) {
				t.Errorf("%s, %s: got %v with the hint %q, want %v", tt.provider, tt.code, err, errhint.Of(err), tt.want)
			}
		}
	}
}

// storjListing answers a listing of objects as Storj does with self-managed encryption: in pages, in the order of the
// encrypted keys, and only for a prefix that ends in a slash.
func storjListing(r *http.Request, c s3.Config) (*http.Response, error) {
	query := r.URL.Query()
	prefix := query.Get("prefix")
	if !query.Has("list-type") {
		return nil, nil
	}
	if prefix != "" && !strings.HasSuffix(prefix, "/") {
		return newResponse(r, 501, "NotImplemented"), nil
	}

	creds := credentials.NewStaticV4(c.AccessKey, c.SecretKey.Reveal(), "")
	client, err := minio.New(r.URL.Host, &minio.Options{Creds: creds, Region: "us-east-1"})
	if err != nil {
		return nil, err
	}
	encrypted := func(key string) (order string) {
		for segment := range strings.SplitSeq(key, "/") {
			order += fmt.Sprintf("%x/", md5.Sum([]byte(segment)))
		}
		return order
	}
	after := query.Get("start-after")
	if query.Has("continuation-token") {
		after = query.Get("continuation-token")
	}

	type entry struct {
		Key, ETag    string
		Size         int64
		LastModified time.Time
	}
	var result struct {
		XMLName               xml.Name `xml:"ListBucketResult"`
		IsTruncated           bool
		NextContinuationToken string
		Contents              []entry
	}
	for o := range client.ListObjectsIter(r.Context(), c.Bucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		if o.Err != nil {
			return nil, o.Err
		}
		if after == "" || encrypted(o.Key) > encrypted(after) {
			result.Contents = append(result.Contents, entry{o.Key, o.ETag, o.Size, o.LastModified})
		}
	}
	slices.SortFunc(result.Contents, func(a, b entry) int { return strings.Compare(encrypted(a.Key), encrypted(b.Key)) })
	if len(result.Contents) > storjPage {
		result.Contents = result.Contents[:storjPage]
		result.IsTruncated = true
		result.NextContinuationToken = result.Contents[storjPage-1].Key
	}
	body, err := xml.Marshal(result)
	return page(r, 200, string(body)), err
}

const storjPage = 80

func TestUnsortedListings(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	backendtest.Run(t, backendtest.Subject{
		Open: func(t *testing.T) upstream.Backend {
			c := s3Config(t, server)
			c.Prefix = "prefix/"
			return openWith(t, c, func(r *http.Request) (*http.Response, error) { return storjListing(r, c) })
		},
		Flat: true,
		Page: storjPage,
	})
}

// Ceph, and so Hetzner, may refuse each If-Match. A write must still replace the right object, and no other.
func TestIfMatchNeverHolds(t *testing.T) {
	need.Slow(t)
	b := openWith(t, s3Config(t, testminio.Start(t)), func(r *http.Request) (*http.Response, error) {
		if r.Header.Get("If-Match") != "" {
			return newResponse(r, 412, "PreconditionFailed"), nil
		}
		return nil, nil
	})

	first := backendtest.Put(t, b, "claim", []byte("first"), upstream.PutOptions{})
	backendtest.Put(t, b, "claim", []byte("second"), upstream.PutOptions{IfMatch: first.ETag})
	if err := putText(t, b, "claim", upstream.PutOptions{IfMatch: first.ETag}); !errors.Is(err, upstream.ErrExists) {
		t.Errorf("a write with an old ETag: %v", err)
	}
}

// R2 joins only parts of equal size, but the S3 gateway adds a footer after the client's shorter last part.
func TestEqualParts(t *testing.T) {
	need.Slow(t)
	if !s3.NeedsEqualParts("https://0123.eu.r2.cloudflarestorage.com") || s3.NeedsEqualParts("https://s3.amazonaws.com") {
		t.Error("R2 is not told from other services")
	}

	var mu sync.Mutex
	var sizes []int64
	bucket := openWith(t, s3Config(t, testminio.Start(t)), func(r *http.Request) (*http.Response, error) {
		mu.Lock()
		defer mu.Unlock()
		if r.URL.Query().Has("partNumber") {
			sizes = append(sizes, r.ContentLength)
		}
		completes := r.Method == http.MethodPost && r.URL.Query().Has("uploadId")
		if completes && len(slices.Compact(sizes[:len(sizes)-1])) > 1 {
			return newResponse(r, 400, "InvalidPart"), nil
		}
		return nil, nil
	})

	bodies := [][]byte{backendtest.Bytes(6 << 20), backendtest.Bytes(5 << 20), []byte("footer")}
	upload := func(b upstream.ObjectBackend) error {
		id := backendtest.StartMultipart(t, b, "object")
		var parts []upstream.Part
		for i, body := range bodies {
			parts = append(parts, backendtest.PutPart(t, b, "object", id, i+1, body))
		}
		_, err := b.CompleteMultipart(t.Context(), "object", id, parts, upstream.PutOptions{})
		return err
	}
	if err := upload(bucket); err == nil {
		t.Fatal("the imitation accepts parts of different sizes")
	}

	staged := staging.New(bucket, t.TempDir())
	defer staged.Close()
	if err := upload(staged); err != nil {
		t.Fatal(err)
	}
	if got, _ := backendtest.Get(t, bucket, "object", 0, -1); !bytes.Equal(got, slices.Concat(bodies...)) {
		t.Errorf("the object has %d other bytes", len(got))
	}
}

// A login page is a problem of the network, however much it looks like an object, an empty listing or a missing object.
func TestCaptivePortal(t *testing.T) { synctest.Test(t, testCaptivePortal) }

func testCaptivePortal(t *testing.T) {
	b, w := openUnreachable(t, -1)
	for _, status := range []int{200, 302, 404} {
		w.reset(func(_ int, r *http.Request) (*http.Response, error) {
			return page(r, status, "<html><body><p>Please log in.</p></body></html>", "Content-Type", "text/html",
				"ETag", `"5f-61a"`, "Last-Modified", time.Now().UTC().Format(http.TimeFormat)), nil
		}, nil)

		_, getErr := backendtest.GetError(t, b, "object", 0, -1)
		_, headErr := b.Head(t.Context(), "object")
		for name, err := range map[string]error{
			"get": getErr, "head": headErr, "open": b.Open(t.Context()), "delete": b.Delete(t.Context(), "object"),
			"put":  putText(t, b, "object", upstream.PutOptions{}),
			"list": b.List(t.Context(), "", "", func(upstream.Info) error { return nil }),
		} {
			if !errors.Is(err, upstream.ErrUnavailable) || !strings.Contains(fmt.Sprint(errhint.Of(err)), "log in") {
				t.Errorf("status %d, %s: %v", status, name, err)
			}
		}
	}
}

// A reverse proxy answers 404 while the server behind it restarts.
func TestProxyWithoutRoute(t *testing.T) { synctest.Test(t, testProxyWithoutRoute) }

func testProxyWithoutRoute(t *testing.T) {
	b, w := openUnreachable(t, -1)
	for text, kind := range map[string]string{
		"404 page not found\n": "text/plain; charset=utf-8", "": "", `{"message":"no route"}`: "application/json",
	} {
		w.reset(func(_ int, r *http.Request) (*http.Response, error) {
			return page(r, 404, text, "Content-Type", kind), nil
		}, nil)

		_, getErr := backendtest.GetError(t, b, "object", 0, -1)
		_, headErr := b.Head(t.Context(), "object")
		for name, err := range map[string]error{
			"get": getErr, "head": headErr, "open": b.Open(t.Context()), "delete": b.Delete(t.Context(), "object"),
			"put":  putText(t, b, "object", upstream.PutOptions{}),
			"list": b.List(t.Context(), "", "", func(upstream.Info) error { return nil }),
		} {
			if !errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, upstream.ErrNotExist) {
				t.Errorf("%q, %s: %v", text, name, err)
			}
		}
	}
}

// A service whose responses to HEAD have no telling header can still report what is missing.
func TestAbsenceWithoutHeaders(t *testing.T) {
	need.Slow(t)
	c := s3Config(t, testminio.Start(t))
	c.Retries, c.Region = -1, "us-east-1"
	c.Transport = &faultyTransport{after: func(_ int, r *http.Response) (*http.Response, error) {
		r.Header.Del("X-Amz-Request-Id")
		r.Header.Del("Content-Type")
		return r, nil
	}}
	b, err := s3.Open(t.Context(), c) // finds the bucket missing, and creates it
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.Head(t.Context(), "object"); !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("got %v, want ErrNotExist", err)
	}
}

func TestServerIsDown(t *testing.T) {
	_, err := s3.Open(t.Context(), s3.Config{
		Endpoint: "http://127.0.0.1:1", Bucket: "bucket", AccessKey: "key", SecretKey: s3.NewSecret("secret"), Retries: -1,
	})
	isSentence := err != nil && strings.Contains(err.Error(), "127.0.0.1:1 is not responding") && !strings.Contains(err.Error(), "dial tcp")
	if !errors.Is(err, upstream.ErrUnavailable) || !isSentence || !strings.Contains(fmt.Sprint(errhint.Of(err)), "try again") {
		t.Errorf("got %v with the hint %q", err, errhint.Of(err))
	}
}

// Nothing is written in an archive class, but the setting does not prevent reading.
func TestArchiveClassIsRefused(t *testing.T) {
	need.Slow(t)
	c := s3Config(t, testminio.Start(t))
	pass := func(*http.Request) (*http.Response, error) { return nil, nil }
	backendtest.Put(t, openWith(t, c, pass), "object", []byte("text"), upstream.PutOptions{})

	for _, c.Class = range []string{"GLACIER", "DEEP_ARCHIVE"} {
		b := openWith(t, c, pass)
		_, startErr := b.StartMultipart(t.Context(), "new", upstream.PutOptions{})
		_, copyErr := b.Copy(t.Context(), "new", "object", upstream.PutOptions{})
		for _, err := range []error{startErr, copyErr, putText(t, b, "new", upstream.PutOptions{})} {
			if err == nil || !strings.Contains(err.Error(), "archive class") {
				t.Errorf("%s: %v", c.Class, err)
			}
		}
		if got, _ := backendtest.Get(t, b, "object", 0, -1); string(got) != "text" {
			t.Errorf("%s: read %q", c.Class, got)
		}
	}
}

func TestLifecycle(t *testing.T) {
	var status int
	var body string
	b := scripted(t, s3.Config{Prefix: "anna/"}, func(r *http.Request) *http.Response { return page(r, status, body) })

	const (
		on       = "<Status>Enabled</Status>"
		versions = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>"
		expires  = "<Expiration><Days>9</Days></Expiration>"
	)
	below := func(prefix string) string { return on + "<Filter><Prefix>" + prefix + "</Prefix></Filter>" }
	moves := func(class string) string {
		return "<Transition><Days>9</Days><StorageClass>" + class + "</StorageClass></Transition>"
	}
	movesVersions := func(class string) string {
		return "<NoncurrentVersionTransition><NoncurrentDays>9</NoncurrentDays><StorageClass>" + class + "</StorageClass></NoncurrentVersionTransition>"
	}
	for rule, want := range map[string]s3.Lifecycle{
		below("") + versions + "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>": {ExpiresVersions: true, VersionDays: 1},

		on + "<Prefix>anna/</Prefix>" + versions: {ExpiresVersions: true, VersionDays: 1},
		below("ben/") + versions + expires:       {},
		below("anna/repo/") + versions + expires: {Deletes: true, VersionDays: 1},
		"<Status>Disabled</Status>" + versions:   {},
		below("") + moves("GLACIER"):             {Archive: "GLACIER"},
		below("") + movesVersions("GLACIER"):     {ArchivesVersions: true},

		below("") + moves("GLACIER") + moves("STANDARD_IA"):                 {Archive: "GLACIER"},
		below("") + moves("STANDARD_IA") + moves("DEEP_ARCHIVE"):            {Archive: "DEEP_ARCHIVE"},
		below("") + movesVersions("GLACIER") + movesVersions("STANDARD_IA"): {ArchivesVersions: true},

		below("") + moves("GLACIER_IR"):                                           {},
		on + "<Filter><Tag><Key>a</Key><Value>b</Value></Tag></Filter>" + expires: {},
	} {
		status, body = 200, "<LifecycleConfiguration><Rule>"+rule+"</Rule></LifecycleConfiguration>"
		if got, err := b.Lifecycle(t.Context()); err != nil || *got != want {
			t.Errorf("%s: got %+v, %v", rule, got, err)
		}
	}

	for code, refusal := range map[string]int{"NoSuchLifecycleConfiguration": 404, "AccessDenied": 403, "NotImplemented": 501} {
		status, body = refusal, "<Error><Code>"+code+"</Code></Error>"
		if got, err := b.Lifecycle(t.Context()); err != nil || (got != nil) != (refusal == 404) {
			t.Errorf("%s: got %+v, %v", code, got, err)
		}
	}
}

// The page that proves the order of a listing is used, and not requested again.
func TestSortedListingIsReadOnce(t *testing.T) {
	server := testminio.Start(t)
	for keys, pages := range map[int]int{150: 1, 1500: 2} {
		var all []string
		for i := range keys {
			all = append(all, fmt.Sprintf("%04d", i))
		}

		c := s3Config(t, server)
		c.Prefix = ""
		requests := 0
		b := openWith(t, c, func(r *http.Request) (*http.Response, error) {
			requests++
			after := cmp.Or(r.URL.Query().Get("continuation-token"), r.URL.Query().Get("start-after"))
			rest := slices.DeleteFunc(slices.Clone(all), func(key string) bool { return key <= after })
			keys := rest[:min(len(rest), 1000)]
			return page(r, 200, fmt.Sprintf(`<ListBucketResult><IsTruncated>%t</IsTruncated>
				<NextContinuationToken>%s</NextContinuationToken><Contents><Key>%s</Key></Contents></ListBucketResult>`,
				len(keys) < len(rest), keys[len(keys)-1], strings.Join(keys, "</Key></Contents><Contents><Key>"))), nil
		})

		var listed []string
		err := b.List(t.Context(), "", all[9], func(info upstream.Info) error {
			listed = append(listed, info.Name)
			return nil
		})
		if err != nil || !slices.Equal(listed, all[10:]) || requests != pages {
			t.Errorf("listed %d of %d keys with %d requests: %v", len(listed), keys-10, requests, err)
		}
	}
}
