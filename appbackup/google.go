package appbackup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"math/rand/v2"
	"mime/multipart"
	"net/http"
	"net/textproto"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"coffer/internal/sleep"
)

// GoogleScope is the OAuth scope that [GoogleDrive] needs. It grants access only to the app's own hidden folder.
const GoogleScope = "https://www.googleapis.com/auth/drive.appdata"

// TokenFunc returns an OAuth access token for [GoogleScope]. Each call of a [Backup] method asks for one before its first
// request, with rejected set to "". If Google rejects the token, the function is called again with that token, which the
// app must remove from its cache. If the user has to sign in again, the error must match [ErrDenied].
type TokenFunc func(ctx context.Context, rejected string) (token string, err error)

// GoogleDrive returns a [Drive] that stores backups in the app's hidden folder (appDataFolder) in the user's Google
// Drive. It sends no request.
//
// It has been tested only against an imitation of Google's API, and never against the real service. The command
// appbackup/checkdrive does that for anyone who has a token.
func GoogleDrive(token TokenFunc) Drive {
	// A tracing library may have wrapped the default transport.
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment}
	if standard, ok := http.DefaultTransport.(*http.Transport); ok {
		transport = standard.Clone()
	}

	// After a change of network, a connection loses all packets without being closed. An unanswered ping closes it,
	// which fails all its requests at once and makes their retries connect again.
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: googlePingAfter, PingTimeout: googlePingTimeout}

	return &googleDrive{
		client:   &http.Client{Transport: transport, Timeout: googleTimeout},
		origin:   "https://www.googleapis.com",
		newToken: token,
	}
}

const (
	googlePingAfter   = 10 * time.Second // of silence
	googlePingTimeout = 30 * time.Second // on a slow link, the ping waits behind uploads
	googleTimeout     = 10 * time.Minute // for one request, in case a proxy prevents HTTP/2 and its pings

	// An object above this size in bytes is worth the additional request that starts a resumable upload.
	googleResumableBytes = 512 << 10

	googleRetries       = 5        // after a rate limit
	googleUploadRetries = 2        // after a broken upload that made no progress
	googleMaxResponse   = 16 << 20 // in bytes
)

// googleDrive speaks version 3 of the Drive API. Google's client library is not used because it links gRPC and
// Protocol Buffers, which apps would have to ship for five kinds of request.
//
// Every object is a file directly in appDataFolder, whose name includes the slashes.
type googleDrive struct {
	client   *http.Client
	origin   string
	newToken TokenFunc

	mu        sync.Mutex // protects the following fields, and is held while newToken runs
	token     string
	tokenCall any // the ID of the call that asked for token; see [withCallID]
}

type callIDKey struct{}

// withCallID marks the requests of one library call, which share an access token. Between calls, the user may have
// granted a permission or switched accounts, neither of which makes Google reject the old token as expired.
func withCallID(ctx context.Context) context.Context {
	return context.WithValue(ctx, callIDKey{}, rand.Uint64())
}

// googleFile has the fields of a file that the drive asks for.
type googleFile struct {
	ID      string    `json:"id"`
	Name    string    `json:"name"`
	Size    int64     `json:"size,string"`
	Created time.Time `json:"createdTime"`
}

func (d *googleDrive) Put(ctx context.Context, name string, data []byte) (string, error) {
	metadata, err := json.Marshal(map[string]any{"name": name, "parents": []string{"appDataFolder"}})
	if err != nil {
		return "", err
	}

	upload := d.uploadMultipart
	if len(data) > googleResumableBytes {
		upload = d.uploadResumable
	}
	resp, err := upload(ctx, metadata, data)
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("the upload has expired: %v", err)
	}
	if err != nil {
		return "", err
	}

	var file googleFile
	if err := resp.decode(&file); err != nil {
		return "", err
	}
	if file.Size != int64(len(data)) {
		return "", fmt.Errorf("the drive has stored %d of %d bytes", file.Size, len(data))
	}
	return file.ID, nil
}

const (
	jsonType   = "application/json; charset=UTF-8"
	binaryType = "application/octet-stream"
)

func (d *googleDrive) uploadURL(uploadType string) string {
	return d.origin + "/upload/drive/v3/files?fields=id,size&uploadType=" + uploadType
}

// uploadMultipart creates a file with one request.
func (d *googleDrive) uploadMultipart(ctx context.Context, metadata, data []byte) (*googleResponse, error) {
	// Writes to a buffer cannot fail.
	var body bytes.Buffer
	parts := multipart.NewWriter(&body)
	add := func(contentType string, content []byte) {
		part, _ := parts.CreatePart(textproto.MIMEHeader{"Content-Type": {contentType}})
		_, _ = part.Write(content)
	}
	add(jsonType, metadata)
	add(binaryType, data)
	_ = parts.Close()

	header := http.Header{"Content-Type": {"multipart/related; boundary=" + parts.Boundary()}}
	return d.request(ctx, http.MethodPost, d.uploadURL("multipart"), header, body.Bytes())
}

// uploadResumable creates a file through an upload session. After a broken connection, it asks how much has arrived,
// and sends only the rest.
func (d *googleDrive) uploadResumable(ctx context.Context, metadata, data []byte) (*googleResponse, error) {
	started, err := d.request(ctx, http.MethodPost, d.uploadURL("resumable"), http.Header{
		"Content-Type":            {jsonType},
		"X-Upload-Content-Type":   {binaryType},
		"X-Upload-Content-Length": {strconv.Itoa(len(data))},
	}, metadata)
	if err != nil {
		return nil, err
	}

	// The session receives the access token.
	session := started.header.Get("Location")
	if !strings.HasPrefix(session, d.origin+"/") {
		return nil, errors.New("the upload session is on another server")
	}

	// The transport may still read a body after the request has failed, but Put must not retain data.
	data = bytes.Clone(data)

	received := 0
	for stalls := 0; ; {
		resp, err := d.continueUpload(ctx, session, data, received)
		if err != nil && !isPermanent(err) && sleep.For(ctx, googleBackoff(stalls)) {
			resp, err = d.continueUpload(ctx, session, data, len(data))
		}

		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case isPermanent(err):
			return nil, err
		case err == nil && resp.status != http.StatusPermanentRedirect:
			return resp, nil
		case err == nil && min(resp.received(), len(data)) > received:
			received = min(resp.received(), len(data))
			stalls = 0
		case stalls == googleUploadRetries:
			return nil, cmp.Or(err, errors.New("the upload makes no progress"))
		default:
			stalls++
		}
	}
}

// continueUpload sends the data from the given offset on. If no data is left, it only asks for the state of the session.
func (d *googleDrive) continueUpload(ctx context.Context, session string, data []byte, from int) (*googleResponse, error) {
	span := fmt.Sprintf("%d-%d", from, len(data)-1)
	if from == len(data) {
		span = "*"
	}
	header := http.Header{"Content-Range": {fmt.Sprintf("bytes %s/%d", span, len(data))}}
	return d.request(ctx, http.MethodPut, session, header, data[from:])
}

// isPermanent reports whether err is one of the errors of a [Drive] that are not worth a retry.
func isPermanent(err error) bool {
	return errors.Is(err, ErrFull) || isFatal(err) || errors.Is(err, fs.ErrNotExist)
}

func (d *googleDrive) fileURL(id string) string {
	return d.origin + "/drive/v3/files/" + url.PathEscape(id)
}

func (d *googleDrive) Get(ctx context.Context, id string, offset, length int64) ([]byte, error) {
	header := http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", offset, offset+length-1)}}
	resp, err := d.request(ctx, http.MethodGet, d.fileURL(id)+"?alt=media", header, nil)
	if err != nil {
		return nil, err
	}

	// HTTP allows a server to ignore the range.
	if resp.status == http.StatusOK && offset+length <= int64(len(resp.body)) {
		return resp.body[offset : offset+length], nil
	}
	return resp.body, nil
}

func (d *googleDrive) List(ctx context.Context) (all []Object, err error) {
	query := url.Values{
		"spaces":   {"appDataFolder"},
		"pageSize": {"1000"},
		"fields":   {"nextPageToken,incompleteSearch,files(id,name,size,createdTime)"},
	}

	// A page may be short or empty even if more follow.
	for {
		var page struct {
			Next       string       `json:"nextPageToken"`
			Incomplete bool         `json:"incompleteSearch"`
			Files      []googleFile `json:"files"`
		}
		if err := d.getJSON(ctx, "/drive/v3/files?"+query.Encode(), &page); err != nil {
			return nil, err
		}
		if page.Incomplete {
			return nil, errors.New("the listing is incomplete")
		}

		for _, file := range page.Files {
			all = append(all, Object{ID: file.ID, Name: file.Name, Size: file.Size, Time: file.Created})
		}
		if page.Next == "" {
			return all, nil
		}
		query.Set("pageToken", page.Next)
	}
}

func (d *googleDrive) Delete(ctx context.Context, id string) error {
	_, err := d.request(ctx, http.MethodDelete, d.fileURL(id), nil, nil)
	return err
}

// Free returns what is left of the quota that Drive shares with Gmail and Google Photos.
func (d *googleDrive) Free(ctx context.Context) (int64, error) {
	var about struct {
		Quota struct {
			Limit *int64 `json:"limit,string"`
			Usage int64  `json:"usage,string"`
		} `json:"storageQuota"`
	}
	if err := d.getJSON(ctx, "/drive/v3/about?fields=storageQuota", &about); err != nil {
		return 0, err
	}
	if about.Quota.Limit == nil {
		return math.MaxInt64, nil
	}
	return max(*about.Quota.Limit-about.Quota.Usage, 0), nil
}

func (d *googleDrive) getJSON(ctx context.Context, path string, result any) error {
	resp, err := d.request(ctx, http.MethodGet, d.origin+path, nil, nil)
	if err != nil {
		return err
	}
	return resp.decode(result)
}

// request sends a request, replaces an expired token once, and waits out rate limits. It leaves other retries to the
// caller. An answer that reports a failure becomes an error, as [Drive] defines them.
func (d *googleDrive) request(
	ctx context.Context, method, address string, header http.Header, body []byte,
) (*googleResponse, error) {
	rejected := ""
	for limited := 0; ; {
		token, err := d.tokenOtherThan(ctx, rejected)
		if err != nil {
			return nil, err
		}
		resp, err := d.send(ctx, method, address, token, header, body)
		if err != nil {
			return nil, err
		}

		err = resp.err()
		switch {
		case resp.status == http.StatusUnauthorized && rejected == "":
			rejected = token
		case errors.Is(err, errRateLimit) && limited < googleRetries:
			if !sleep.For(ctx, googleBackoff(limited)) {
				return nil, ctx.Err()
			}
			limited++
		default:
			return resp, err
		}
	}
}

// googleBackoff returns the pause after the given number of earlier pauses. The random part keeps an app's phones from
// retrying in step.
func googleBackoff(pauses int) time.Duration { return time.Second<<pauses + rand.N(time.Second) }

// tokenOtherThan returns the current call's token. It asks the app if there is none, or if it is the rejected one, so
// concurrent requests cause only one renewal. A request that belongs to no call always asks.
func (d *googleDrive) tokenOtherThan(ctx context.Context, rejected string) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	callID := ctx.Value(callIDKey{})
	if callID != nil && callID == d.tokenCall && d.token != rejected {
		return d.token, nil
	}

	token, err := d.newToken(ctx, rejected)
	if err != nil {
		return "", temporaryUnlessFatal(fmt.Errorf("getting an access token: %w", err))
	}
	if token == "" {
		return "", fmt.Errorf("%w: the app has no access token", ErrDenied)
	}
	d.token = token
	d.tokenCall = callID
	return token, nil
}

// send makes one attempt at a request, and reads the whole answer.
func (d *googleDrive) send(
	ctx context.Context, method, address, token string, header http.Header, body []byte,
) (*googleResponse, error) {
	request, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return nil, withoutURL(err)
	}
	if header != nil {
		request.Header = header.Clone()
	}
	request.Header.Set("Authorization", "Bearer "+token)

	response, err := d.client.Do(request)
	if err != nil {
		return nil, withoutURL(err)
	}
	defer response.Body.Close()

	content, err := io.ReadAll(io.LimitReader(response.Body, googleMaxResponse))
	if err != nil {
		return nil, fmt.Errorf("reading the answer: %w", err)
	}
	return &googleResponse{status: response.StatusCode, header: response.Header, body: content}, nil
}

// withoutURL keeps only the message of a failed request's cause. The address of an upload session is a credential, and
// a local cause, such as a missing file of certificates, must not pass for a missing object.
func withoutURL(err error) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err
	}
	return errors.New(err.Error())
}

type googleResponse struct {
	status int
	header http.Header
	body   []byte
}

func (r *googleResponse) decode(result any) error {
	if err := json.Unmarshal(r.body, result); err != nil {
		return fmt.Errorf("decoding the answer: %w", err)
	}
	return nil
}

// received returns how many bytes an unfinished upload session has received.
func (r *googleResponse) received() int {
	// The header is absent until the first byte has arrived.
	var last uint32
	if _, err := fmt.Sscanf(r.header.Get("Range"), "bytes=0-%d", &last); err != nil || last >= math.MaxInt32 {
		return 0
	}
	return int(last) + 1
}

var errRateLimit = errors.New("too many requests")

// googleReasons classifies the reasons in Google's errors, since the status 403 alone can mean almost anything. All
// other errors count as temporary. That includes a 404 without a reason, which may not come from Drive at all.
var googleReasons = map[string]error{
	"notFound": fs.ErrNotExist,

	"accessNotConfigured": ErrFailed, // the Drive API is not enabled in the app's project

	"quotaExceeded":                     ErrFull,
	"storageQuotaExceeded":              ErrFull,
	"activeItemCreationLimitExceeded":   ErrFull,
	"numChildrenInNonRootLimitExceeded": ErrFull,

	"insufficientPermissions":     ErrDenied,
	"insufficientScopes":          ErrDenied,
	"insufficientFilePermissions": ErrDenied,
	"appNotAuthorizedToFile":      ErrDenied,
	"domainPolicy":                ErrDenied,

	"rateLimitExceeded":     errRateLimit,
	"userRateLimitExceeded": errRateLimit,
}

// err returns the failure that r reports, or nil. The status 308 of an unfinished upload is no failure.
func (r *googleResponse) err() error {
	if r.status/100 == 2 || r.status == http.StatusPermanentRedirect {
		return nil
	}

	// If the body is not JSON, the status must do.
	var failure struct {
		Error struct {
			Message string
			Errors  []struct{ Reason string }
		}
	}
	_ = r.decode(&failure)
	reason := ""
	if len(failure.Error.Errors) > 0 {
		reason = failure.Error.Errors[0].Reason
	}

	kind := googleReasons[reason]
	switch r.status {
	case http.StatusUnauthorized:
		kind = ErrDenied
	case http.StatusTooManyRequests:
		kind = errRateLimit
	}

	text := fmt.Sprintf("status %d from Google Drive (%s): %.200s", r.status, reason, failure.Error.Message)
	if kind == nil {
		return errors.New(text)
	}
	return fmt.Errorf("%w: %s", kind, text)
}
