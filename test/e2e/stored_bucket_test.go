package e2e

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/app/gateway"
)

// accessKeyFiles have what "coffer s3 env --json" printed for a key that may only read, and for one that was revoked afterwards.
var accessKeyFiles = []string{"PUBLIC-TEST-KEYS/reader.json", "PUBLIC-TEST-KEYS/revoked.json"}

// expectBucket compares the bucket "objects" with the stored lists. Releases before 1.0.0-rc.6 have only that of its versions.
func (a *archive) expectBucket(client *minio.Client) {
	a.expect("objects", listVersions(a.T, client))
	if a.Succeeds("test", "-e", "expected/bucket") {
		a.expect("bucket", describeProtection(a, client)+describeAccess(a, client))
	}
}

// describeProtection lists the lifecycle rules and the locks of the bucket "objects".
func describeProtection(a *archive, client *minio.Client) string {
	var list strings.Builder
	ctx := a.T.Context()

	rules, err := client.GetBucketLifecycle(ctx, "objects")
	must(a.T, err)
	for _, rule := range rules.Rules {
		fmt.Fprintln(&list, "rule", rule.ID, rule.RuleFilter.Prefix, rule.Expiration.Days)
	}

	mode, until, err := client.GetObjectRetention(ctx, "objects", "locked", "")
	must(a.T, err)
	hold, err := client.GetObjectLegalHold(ctx, "objects", "locked", minio.GetObjectLegalHoldOptions{})
	must(a.T, err)
	fmt.Fprintln(&list, "lock", *mode, until.Unix(), *hold)
	return list.String()
}

// describeAccess lists what anonymous clients and the stored access keys may do in the bucket "objects".
func describeAccess(a *archive, owner *minio.Client) string {
	var list strings.Builder
	for _, key := range []string{"published", "site/logo", "locked"} {
		response, err := http.Get(owner.EndpointURL().JoinPath("objects", key).String())
		must(a.T, err)
		must(a.T, response.Body.Close())
		fmt.Fprintln(&list, "anonymous", key, response.StatusCode)
	}

	for _, file := range accessKeyFiles {
		var key gateway.EndpointAccess
		a.readJSON(file, &key)
		options := &minio.Options{Creds: credentials.NewStaticV4(key.AccessKey, key.SecretKey, ""), Region: "us-east-1"}
		client, err := minio.New(owner.EndpointURL().Host, options)
		must(a.T, err)

		_, readErr := getObject(a.T, client, "objects", "locked")
		writeErr := putObject(a.T, client, "objects", "forbidden", "")
		fmt.Fprintf(&list, "%s reads: %t, writes: %t\n", key.AccessKey, readErr == nil, writeErr == nil)
	}
	return list.String()
}
