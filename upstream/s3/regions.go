package s3

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
)

type regionsKey struct{}

// WithSharedRegions returns a context in which the region of a bucket is requested only once, however many backends are made for
// it. It is meant for an operation whose steps each connect anew.
func WithSharedRegions(ctx context.Context) context.Context {
	if ctx.Value(regionsKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, regionsKey{}, new(sync.Map)) // the body of each answer, by URL
}

// sharedRegions answers a GetBucketLocation request with an earlier answer from its context; see [WithSharedRegions].
// It belongs below [regionFallback], whose guess after a mistyped access key must not be remembered.
type sharedRegions struct{ http.RoundTripper }

func (s sharedRegions) RoundTrip(req *http.Request) (*http.Response, error) {
	answers, shared := req.Context().Value(regionsKey{}).(*sync.Map)
	if !shared || !req.URL.Query().Has("location") {
		return s.RoundTripper.RoundTrip(req)
	}

	answer, known := answers.Load(req.URL.String())
	if !known {
		resp, err := s.RoundTripper.RoundTrip(req)
		if err != nil || resp.StatusCode != http.StatusOK {
			return resp, err
		}
		answer, err = io.ReadAll(resp.Body)
		if err := errors.Join(err, resp.Body.Close()); err != nil {
			return nil, err
		}
		answers.Store(req.URL.String(), answer)
	}

	body := io.NopCloser(bytes.NewReader(answer.([]byte)))
	return &http.Response{StatusCode: http.StatusOK, Header: make(http.Header), Body: body, Request: req}, nil
}
