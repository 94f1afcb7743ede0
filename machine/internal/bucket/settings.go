package bucket

import (
	"context"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"

	"coffer/backup/tree"
)

// settingsXattr is the name of the extended attribute of a snapshot's root that contains the [Settings], as a JSON object.
const settingsXattr = "user.coffer.s3.bucket"

// Setting is a part of a bucket's configuration. Its value is the S3 subresource through which clients get and put it.
type Setting string

// The settings that a backup keeps.
const (
	Versioning Setting = "versioning"
	Tagging    Setting = "tagging"
	ObjectLock Setting = "object-lock"
	Lifecycle  Setting = "lifecycle"
)

// allSettings are in the order in which a restore applies them.
var allSettings = []Setting{Versioning, Tagging, ObjectLock, Lifecycle}

// Settings holds the document of each setting that a bucket has, as the gateway returns it.
type Settings map[Setting]string

// request returns the request that gets or puts s.
func (s Setting) request(method string) request {
	return request{method: method, query: url.Values{string(s): {""}}}
}

// settings returns the current settings of the bucket.
func (c *client) settings(ctx context.Context) (Settings, error) {
	all := make(Settings)
	for _, s := range allSettings {
		document, err := c.setting(ctx, s)
		if err != nil {
			return nil, fmt.Errorf("reading the %s of bucket %q: %w", s, c.bucket, err)
		}
		if document != "" {
			all[s] = document
		}
	}
	return all, nil
}

// setting returns the document of s, or "" if it has never been set.
func (c *client) setting(ctx context.Context, s Setting) (string, error) {
	r, err := c.send(ctx, s.request(http.MethodGet))
	if statusOf(err) == http.StatusNotFound {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	document, err := io.ReadAll(r.Body)
	if err != nil {
		return "", err
	}

	// S3 describes an unversioned bucket with an empty document, which a PUT would refuse.
	var versioning struct{ Status string }
	if s == Versioning && xml.Unmarshal(document, &versioning) == nil && versioning.Status == "" {
		return "", nil
	}
	return string(document), nil
}

// putSettings applies the given settings to the bucket.
func (c *client) putSettings(ctx context.Context, settings Settings) error {
	for _, s := range allSettings {
		document, ok := settings[s]
		if !ok {
			continue
		}
		q := s.request(http.MethodPut)
		q.body = bodyOf(document)
		if _, err := c.exchange(ctx, q); err != nil {
			return fmt.Errorf("restoring the %s of bucket %q: %w", s, c.bucket, err)
		}
	}
	return nil
}

// addTo stores s in the root directory of a backup.
func (s Settings) addTo(root *tree.Entry) error {
	if len(s) == 0 {
		return nil
	}
	value, err := json.Marshal(s)
	root.Xattrs = []tree.Xattr{{Name: settingsXattr, Value: value}}
	return err
}

// settingsOf is the inverse of [Settings.addTo].
func settingsOf(root *tree.Entry) (s Settings, err error) {
	if err := decodeXattr(root, settingsXattr, &s); err != nil {
		return nil, fmt.Errorf("the bucket's settings in the backup: %w", err)
	}
	return s, nil
}

// missingFrom returns the sorted settings of s that other lacks, or has with another document.
func (s Settings) missingFrom(other Settings) (missing []Setting) {
	for setting, document := range s {
		if other[setting] != document {
			missing = append(missing, setting)
		}
	}
	slices.Sort(missing)
	return missing
}
