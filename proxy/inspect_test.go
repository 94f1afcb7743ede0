package proxy

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestInspectBucket(t *testing.T) {
	runCore(t, newRawClient(t, startEndpoint(t)), []coreScript{
		{"configuration", "that no client can set has its default", `
			GET {b}?website -> 404 NoSuchWebsiteConfiguration
			GET {b}?replication -> 404 ReplicationConfigurationNotFoundError
			GET {b}?ownershipControls -> 404 OwnershipControlsNotFoundError
			GET {b}?accelerate -> 200 & has <AccelerateConfiguration & no Status
			GET {b}?logging -> 200 & has <BucketLoggingStatus & no LoggingEnabled
			GET {b}?notification -> 200 & has <NotificationConfiguration
			GET {b}?requestPayment -> 200 & has <Payer>BucketOwner<
			GET {b}?encryption -> 200 & has <SSEAlgorithm>AES256<
			GET {c}?logging -> 404 NoSuchBucket
			PUT {b}?logging << <BucketLoggingStatus/> -> 501 NotImplemented`},
		{"buckets", "come in pages", `
			PUT /page-1 -> 200
			PUT /page-2 -> 200
			PUT /page-3 -> 200
			GET /?prefix=page&max-buckets=2 -> 200 & has page-1 & has page-2 & no page-3 & no core & next = <ContinuationToken>
			GET /?prefix=page&max-buckets=1&continuation-token={next} -> 200 & no page-2 & has page-3 & no ContinuationToken
			GET / -> 200 & has core & has page-3 & no ContinuationToken
			GET /?max-buckets=0 -> 400 InvalidArgument
			GET /?max-buckets=10001 -> 400 InvalidArgument
			GET /?continuation-token=page-1 -> 400 InvalidArgument`},
	})
}

// MinIO's probes do not hide the objects of a bucket with that name.
func TestMinIOProbes(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/minio"}, 200)
	for path := range minioProbes {
		w.must(testRequest{method: "PUT", path: path, body: []byte("object")}, 200)
		if a := w.unsigned("GET", path, ""); a.status != 200 || string(a.body) != "OK\n" {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
		if a := w.get(path); string(a.body) != "object" {
			t.Errorf("signed %s: %s", path, a.body)
		}
	}
}

func TestRefusalsNameTheirLimit(t *testing.T) {
	w := newBucket(t)
	deletion := func(content string) testRequest {
		return testRequest{method: "POST", path: "/bucket", query: "delete", body: []byte("<Delete>" + content + "</Delete>")}
	}
	for limit, tt := range map[string]struct {
		request testRequest
		code    string
	}{
		"16 nested":      {deletion(strings.Repeat("<a>", 16) + strings.Repeat("</a>", 16)), "MalformedXML"},
		"60000 elements": {deletion(strings.Repeat("<Object/>", 60_000)), "MalformedXML"},
		"16 KiB":         {deletion("<a" + strings.Repeat(` b=""`, 4000) + "/>"), "MalformedXML"},
		"1000 keys":      {deletion(strings.Repeat("<Object/>", 1001)), "MalformedXML"},
		"2 MiB":          {deletion(strings.Repeat(" ", maxXML)), "MaxMessageLengthExceeded"},
		"1024 bytes":     {testRequest{method: "PUT", path: "/bucket/" + strings.Repeat("k", maxKey+1)}, "KeyTooLongError"},
		"2 KiB": {
			testRequest{method: "PUT", path: "/bucket/key", header: header("X-Amz-Meta-A", strings.Repeat("x", 2048))}, "MetadataTooLarge",
		},
		"5 GiB": {
			testRequest{method: "PUT", path: "/bucket/key", header: header("X-Amz-Decoded-Content-Length", "5368709121")}, "EntityTooLarge",
		},
	} {
		// The handler is called directly, because a client may fail to send a body that is refused early.
		r := w.request(tt.request)
		w.sign(r)
		r.Header.Set("Content-Length", "1")
		a := w.serveDirectly(r)
		if a.code() != tt.code || !strings.Contains(string(a.body), limit) {
			t.Errorf("%s: %d %.300s", limit, a.status, a.body)
		}
	}
}

func (rc *rawClient) serveDirectly(r *http.Request) testResponse {
	response := httptest.NewRecorder()
	rc.endpoint.ServeHTTP(response, r)
	return testResponse{response.Code, response.Header(), response.Body.Bytes()}
}
