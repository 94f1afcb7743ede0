package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"coffer/appbackup"
)

// account implements [appbackup.Account] by forwarding each call to the server in server.go.
type account struct {
	url     string // of the app's server; a real one has https
	session string // proves who the user is
}

func (a account) Load(ctx context.Context) (manifest string, err error) {
	return a.request(ctx, http.MethodGet, "/manifest", "")
}

func (a account) Save(ctx context.Context, manifest string) error {
	_, err := a.request(ctx, http.MethodPut, "/manifest", manifest)
	return err
}

func (a account) Group(ctx context.Context) (string, error) {
	return a.request(ctx, http.MethodGet, "/group", "")
}

func (a account) Ticket(ctx context.Context, vault, owner string) (string, error) {
	return a.request(ctx, http.MethodPost, "/ticket/"+vault+"/"+owner, "")
}

// request sends an authenticated request to the server and returns the response body.
func (a account) request(ctx context.Context, method, path, body string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, method, a.url+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Header.Set("Authorization", "Bearer "+a.session)

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	content, err := io.ReadAll(response.Body)
	if err != nil {
		return "", err
	}

	switch response.StatusCode {
	case http.StatusOK:
		return string(content), nil
	case http.StatusUnauthorized:
		return "", fmt.Errorf("%w: the session has ended", appbackup.ErrDenied)
	default:
		return "", fmt.Errorf("the app's server returned %s: %s", response.Status, strings.TrimSpace(string(content)))
	}
}
