package e2e

import (
	"bytes"
	"fmt"
	"image"
	"image/png"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/minio/minio-go/v7"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testuser"
)

// A site shows public and presigned images, also after a takeover, but a public page gets no access to the host's cookies.
func TestBrowserReadsPublicObjects(t *testing.T) {
	need.Programs(t, "chromium")
	t.Parallel()
	target := t.TempDir()
	anna := newMachine(t)
	anna.setUpS3(target)
	anna.Must("coffer", "backup")
	_, s3 := anna.serveS3("site")
	anna.Must("coffer", "s3", "add", "site", "--public-reads")

	var picture bytes.Buffer
	must(t, png.Encode(&picture, image.NewGray(image.Rect(0, 0, 7, 7))))
	put := func(key, acl, contentType string, content []byte) {
		options := minio.PutObjectOptions{ContentType: contentType, UserMetadata: map[string]string{"x-amz-acl": acl}}
		_, err := s3.PutObject(t.Context(), "site", key, bytes.NewReader(content), int64(len(content)), options)
		must(t, err)
	}
	put("public", "public-read", "image/png", picture.Bytes())
	put("untyped", "public-read", "", picture.Bytes())
	put("private", "private", "image/png", picture.Bytes())
	put("page", "public-read", "text/html", []byte(`<title>inert</title><script>document.title = "ran"</script>`))

	ctx := startChromium(t)
	evaluate := func(address, expression string) string {
		must(t, chromedp.Do(ctx, chromedp.Navigate(address)))
		value, err := chromedp.Run(ctx, chromedp.Evaluate[string](expression))
		must(t, err)
		return value
	}
	check := func(s3 *minio.Client) {
		t.Helper()
		bucket := s3.EndpointURL().String() + "/site/"
		presigned, err := s3.PresignedGetObject(t.Context(), "site", "private", time.Hour, nil)
		must(t, err)
		site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `<!doctype html><img src="%[1]spublic"><img src="%[1]suntyped"><img src="%[1]sprivate"><img src="%[2]s">`,
				bucket, presigned)
		}))
		defer site.Close()

		if widths := evaluate(site.URL, `[...document.images].map(i => i.naturalWidth).join(" ")`); widths != "7 7 0 7" {
			t.Errorf("the images have the widths %s", widths)
		}
		if page := evaluate(bucket+"page", `document.title + " " + origin`); page != "inert null" {
			t.Errorf("the public page has the title and origin %q", page)
		}
	}
	check(s3)

	ben := newMachine(t)
	ben.Must("coffer", "recover", "--yes", "--no-files", "--target", target, "--paper-key", anna.Path("key"))
	must(t, config.SetS3Listen(ben.Path("coffer.toml"), testuser.FreeAddress(t)))
	ben.Must("coffer", "s3", "on", "--yes")
	_, s3 = ben.serveS3("site")
	check(s3)
}
