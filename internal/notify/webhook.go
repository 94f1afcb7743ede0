package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"coffer/internal/config"
	"coffer/internal/env"
	"coffer/internal/secret"
)

// client follows no redirects, because the message is only for the configured address.
var client = &http.Client{
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// Env receives pings and webhooks instead of the network. See package env.
type Env interface {
	http.RoundTripper
}

// send sends a request to its address.
func send(req *http.Request) (*http.Response, error) {
	if e, simulated := env.As[Env](); simulated {
		return e.RoundTrip(req)
	}
	return client.Do(req)
}

func sendWebhook(ctx context.Context, c *config.Notify, m Message) error {
	body, err := json.Marshal(m)
	if err != nil {
		return fmt.Errorf("encoding a notification: %w", err)
	}
	return post(ctx, c.Webhook.URLFile, "", body)
}

// post sends JSON, or an empty body, to the address in a file. It appends suffix to the path, unless suffix is empty.
func post(ctx context.Context, file, suffix string, body []byte) error {
	address, err := secret.Read(file)
	if err != nil {
		return fmt.Errorf("reading the address: %w", err)
	}
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || (u.Scheme != "https" && u.Scheme != "http") {
		return &permanentError{fmt.Errorf("%s holds no http:// or https:// address", file)}
	}
	if suffix != "" {
		u = u.JoinPath(suffix)
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, u.String(), bytes.NewReader(body))
	if err != nil {
		return &permanentError{fmt.Errorf("the address in %s is not valid", file)}
	}
	req.Header = http.Header{"User-Agent": {"coffer"}, "Content-Type": {"application/json"}}

	resp, err := send(req)
	if err != nil {
		// The outermost error contains the secret address.
		return fmt.Errorf("the address in %s does not answer: %w", file, errors.Unwrap(err))
	}
	defer resp.Body.Close()

	// Read the body, so that the connection can be reused.
	_, _ = io.CopyN(io.Discard, resp.Body, 64<<10)
	status := resp.StatusCode
	if status < 300 {
		return nil
	}

	err = fmt.Errorf("the address in %s answers %s", file, resp.Status)
	temporary := status >= 500 || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout
	if temporary {
		return err
	}
	return &permanentError{err}
}
