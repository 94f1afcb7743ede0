package notify

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"strings"

	"coffer/internal/config"
	"coffer/internal/env"
)

// client follows no redirects, because the message is only for the configured address.
var client = &http.Client{
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// Env lets tests intercept pings and webhooks. See package env.
type Env interface {
	http.RoundTripper
}

func send(req *http.Request) (*http.Response, error) {
	if e, simulated := env.As[Env](); simulated {
		return e.RoundTrip(req)
	}
	return client.Do(req)
}

// Receiver is a type of service that accepts messages at a secret URL.
type Receiver struct {
	Name    string
	Example string                       // of an address
	File    func(*config.Notify) *string // returns the setting that names the file with the address

	encode func(Message) (payload, error)
}

// Receivers lists the supported services.
var Receivers = []Receiver{
	{"ntfy", "https://ntfy.sh/TOPIC", func(c *config.Notify) *string { return &c.Ntfy.URLFile }, forNtfy},
	{"gotify", "https://HOST/message?token=TOKEN",
		func(c *config.Notify) *string { return &c.Gotify.URLFile }, forGotify},
	{"webhook", "https://HOST/PATH", func(c *config.Notify) *string { return &c.Webhook.URLFile }, forWebhook},
}

// payload is a request without its address. The zero value is a ping.
type payload struct {
	suffix string      // is appended to the path
	header http.Header // overrides the usual headers
	body   []byte
}

func forWebhook(m Message) (payload, error) {
	body, err := json.Marshal(m)
	return payload{body: body}, err
}

// forGotify encodes m as described at https://gotify.net/docs/pushmsg. It sets priority 5, because phones show
// low-priority messages silently.
func forGotify(m Message) (payload, error) {
	title, text := m.titleAndText()
	body, err := json.Marshal(map[string]any{"title": title, "message": text, "priority": 5})
	return payload{body: body}, err
}

// forNtfy encodes m as described at https://docs.ntfy.sh/publish. The body is truncated and sanitized, because ntfy
// treats it as an attachment if it reaches 4096 bytes or is not valid UTF-8.
func forNtfy(m Message) (payload, error) {
	const most = 4000
	title, text := m.titleAndText()
	if len(text) > most {
		text = text[:most] + "…"
	}

	header := http.Header{"Content-Type": {"text/plain; charset=utf-8"}}
	header.Set("Title", mime.QEncoding.Encode("utf-8", title))
	return payload{header: header, body: []byte(strings.ToValidUTF8(text, "?"))}, nil
}

// titleAndText returns the first line of m as the title and the rest as the text. If there is only one line, as in a
// test message, the text is a placeholder, because notification services require one.
func (m *Message) titleAndText() (title, text string) {
	title, text, _ = strings.Cut(m.Text, "\n")
	return title, cmp.Or(text, "Problems with the backups will appear here.")
}

func (r Receiver) send(ctx context.Context, c *config.Notify, f *secretCache, m Message) error {
	p, err := r.encode(m)
	if err != nil {
		return fmt.Errorf("encoding a notification: %w", err)
	}
	return postToFile(ctx, f, *r.File(c), p)
}

// Try sends a test message to an address that is not in the settings yet.
func (r Receiver) Try(ctx context.Context, u *config.Settings, address string) error {
	p, err := r.encode(message(u, channel{name: r.Name}, Notice{Change: "test"}))
	if err != nil {
		return fmt.Errorf("encoding a notification: %w", err)
	}
	return postOnce(ctx, address, p)
}

// TryPing sends a ping to an address that is not in the settings yet.
func TryPing(ctx context.Context, address string) error { return postOnce(ctx, address, payload{}) }

func postOnce(ctx context.Context, address string, p payload) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return post(ctx, address, "the address", p)
}

// postToFile reads a secret URL from file and posts p to that URL.
func postToFile(ctx context.Context, f *secretCache, file string, p payload) error {
	address, err := f.address(file)
	if err != nil {
		return fmt.Errorf("reading the address: %w", err)
	}
	return post(ctx, address, "the address in "+file, p)
}

// statusOfBody maps the errors that healthchecks.io returns with status 200 to proper status codes. See
// https://healthchecks.io/docs/http_api.
var statusOfBody = map[string]int{
	"OK (not found)":    http.StatusNotFound,
	"OK (rate limited)": http.StatusTooManyRequests,
}

// post sends p to address in an HTTP POST request. The address is secret, so errors refer to it by the given name. If
// retrying would not help, the error is a [permanentError].
func post(ctx context.Context, address, name string, p payload) error {
	u, ok := parseAddress(address)
	if !ok {
		return &permanentError{fmt.Errorf("%s is not an http:// or https:// address", name)}
	}
	if p.suffix != "" {
		u = u.JoinPath(p.suffix)
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, u.String(), bytes.NewReader(p.body))
	if err != nil {
		return &permanentError{fmt.Errorf("%s is not valid", name)}
	}
	req.Header = http.Header{"User-Agent": {"coffer"}, "Content-Type": {"application/json"}}
	maps.Copy(req.Header, p.header)

	resp, err := send(req)
	if err != nil {
		// The outermost error contains the secret address.
		return fmt.Errorf("%s did not respond: %w", name, errors.Unwrap(err))
	}
	defer resp.Body.Close()

	// The status is valid even if the body cannot be read.
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	status := cmp.Or(statusOfBody[string(body)], resp.StatusCode)
	if status < 300 {
		return nil
	}

	err = fmt.Errorf("%s returned %d %s", name, status, http.StatusText(status))
	temporary := status >= 500 || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout
	if temporary {
		return err
	}
	return &permanentError{err}
}
