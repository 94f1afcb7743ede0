package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"coffer/internal/errhint"
	"coffer/upstream"
)

// checkClass returns an error if the configured storage class is an archive class, whose objects could not be read
// back. It is checked on writes rather than in New, so that such a setting never blocks a recovery.
func (b *Backend) checkClass() error {
	if !upstream.IsArchiveClass(b.class) {
		return nil
	}
	err := fmt.Errorf("storage_class is %q, an archive class from which coffer cannot restore", b.class)
	return errhint.With(err, `Remove it from the settings, or choose a class with instant access, such as "GLACIER_IR".`)
}

// HasVersionID reports whether an object was written while the bucket kept versions. Unlike [Backend.KeepsVersions], it
// needs only the permission to read objects.
func (b *Backend) HasVersionID(ctx context.Context, name string) (bool, error) {
	var found minio.ObjectInfo
	err := b.do(ctx, func() (err error) {
		found, err = b.headObject(ctx, b.prefix+name, "")
		return err
	})
	if err != nil {
		return false, fmt.Errorf("describing %q: %w", name, err)
	}
	return found.VersionID != "" && found.VersionID != "null", nil
}

// Lifecycle says what the enabled lifecycle rules of a bucket do to the objects of a Backend.
type Lifecycle struct {
	ExpiresVersions  bool   // a rule removes the noncurrent versions of all objects
	VersionDays      int    // the shortest time for which a rule keeps any noncurrent version; 0 without such a rule
	ArchivesVersions bool   // a rule moves noncurrent versions to an archive class
	Deletes          bool   // a rule deletes current objects
	Archive          string // the archive class to which a rule moves current objects, or ""
}

// Lifecycle reads the lifecycle rules. The result is nil if the service or the access key does not allow this.
func (b *Backend) Lifecycle(ctx context.Context) (*Lifecycle, error) {
	var rules []lifecycleRule
	err := b.do(ctx, func() (err error) {
		rules, err = b.lifecycleRules(ctx)
		return err
	})
	switch {
	case responseOf(err).Code == "NoSuchLifecycleConfiguration":
		return new(Lifecycle), nil
	case IsRefusal(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("reading the lifecycle rules: %w", err)
	}

	var l Lifecycle
	for _, rule := range rules {
		// A rule has its prefix in one of three places. coffer's objects have no tags.
		filter := rule.Filter
		prefix := rule.Prefix + filter.Prefix + filter.And.Prefix
		coversAll := strings.HasPrefix(b.prefix, prefix)
		coversSome := coversAll || strings.HasPrefix(prefix, b.prefix+"repo") || strings.HasPrefix(prefix, b.prefix+"s3/")
		if rule.Status != "Enabled" || !coversSome || !filter.Tag.IsEmpty() || len(filter.And.Tags) > 0 {
			continue
		}

		if days := int(rule.NoncurrentVersionExpiration.NoncurrentDays); days > 0 {
			l.ExpiresVersions = l.ExpiresVersions || coversAll
			l.VersionDays = min(days, cmp.Or(l.VersionDays, days))
		}
		if slices.ContainsFunc(rule.VersionClasses, upstream.IsArchiveClass) {
			l.ArchivesVersions = true
		}
		if !rule.Expiration.IsDaysNull() || !rule.Expiration.IsDateNull() {
			l.Deletes = true
		}
		if i := slices.IndexFunc(rule.Classes, upstream.IsArchiveClass); i >= 0 {
			l.Archive = rule.Classes[i]
		}
	}
	return &l, nil
}

// lifecycleRule is what coffer needs of a rule. minio-go's own type has room for only one transition of each kind.
type lifecycleRule struct {
	Status                      string
	Prefix                      string
	Filter                      lifecycle.Filter
	Expiration                  lifecycle.Expiration
	NoncurrentVersionExpiration lifecycle.NoncurrentVersionExpiration
	Classes                     []string `xml:"Transition>StorageClass"`
	VersionClasses              []string `xml:"NoncurrentVersionTransition>StorageClass"`
}

// lifecycleRules requests the rules once. minio-go does not return the document that it has parsed, so
// [lifecycleRecorder] takes a copy.
func (b *Backend) lifecycleRules(ctx context.Context) ([]lifecycleRule, error) {
	var document bytes.Buffer
	if _, err := b.core.GetBucketLifecycle(context.WithValue(ctx, lifecycleCopy{}, &document), b.bucket); err != nil {
		return nil, err
	}

	var config struct {
		Rules []lifecycleRule `xml:"Rule"`
	}
	err := xml.Unmarshal(document.Bytes(), &config)
	return config.Rules, err
}

// lifecycleCopy is the context key for the *bytes.Buffer that [lifecycleRecorder] fills.
type lifecycleCopy struct{}

// lifecycleRecorder copies the response to a request for the lifecycle rules into the buffer in the request's context.
type lifecycleRecorder struct{ http.RoundTripper }

func (l lifecycleRecorder) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(req)
	document, wanted := req.Context().Value(lifecycleCopy{}).(*bytes.Buffer)
	if err == nil && wanted && req.URL.Query().Has("lifecycle") {
		resp.Body = body{resp.Body, io.TeeReader(resp.Body, document).Read}
	}
	return resp, err
}
