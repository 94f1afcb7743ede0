package web

import (
	"io"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// An app deletes its bucket. The user restores it, looks up a second key, revokes the first, and tries to add the bucket again.
func TestDeletedBucketInChromium(t *testing.T) {
	b := newTab(t)
	b.expectErrors() // the browser complains when the service ends
	c, u := runningService(t)
	ctx, address := t.Context(), testuser.FreeAddress(t)
	const secret = `Secret key</dt><dd><code>([^<]+)`
	other, err := net.Listen("tcp", "127.0.0.1:0")
	testfiles.Must(t, err)
	defer other.Close()
	taken := strings.TrimPrefix(other.Addr().String(), "127.0.0.1:")
	u.startFlow("s3 on")
	u.answerWith(taken)
	u.checkText("is using port " + taken)
	u.answerWith(strings.TrimPrefix(address, "127.0.0.1:"))
	u.startFlow("s3 add")
	u.answerWith("letters")
	u.answerWith("yes")
	app, err := minio.New(address, &minio.Options{Creds: credentials.NewStaticV4("letters", u.find(secret), ""), Region: "us-east-1"})
	testfiles.Must(t, err)
	u.answerWith()
	u.submitAndWait("/flow/start?arg=letters", url.Values{"flow": {"s3 key add"}})
	u.answerWith("reader")
	u.answerWith("read")
	readerSecret := u.find(secret)
	u.answerWith()

	_, err = app.PutObject(ctx, "letters", "anna", strings.NewReader("Dear Anna"), 9, minio.PutObjectOptions{})
	testfiles.Must(t, err)
	c.Must("coffer", "backup")
	c.Must("coffer", "pause")
	testfiles.Must(t, app.RemoveObject(ctx, "letters", "anna", minio.RemoveObjectOptions{}))
	testfiles.Must(t, app.RemoveBucket(ctx, "letters"))

	c.signInWithBrowser(b, "deleted")
	b.open("/buckets")
	b.wait(`(refresh(), document.body.innerText.includes("Can be restored"))`)
	b.review("buckets-missing")
	b.open("/buckets/bucket?name=letters")
	b.review("bucket-missing")
	b.clickOn("Restore it")
	b.clickOn("Put back 1 file")
	b.waitForText("1 deleted file is back")
	object, err := app.GetObject(ctx, "letters", "anna", minio.GetObjectOptions{})
	testfiles.Must(t, err)
	defer object.Close()
	if got, err := io.ReadAll(object); string(got) != "Dear Anna" {
		t.Errorf("the object contains %q, %v", got, err)
	}

	b.open("/buckets/bucket?name=letters")
	b.clickOn("Settings and secret")
	b.waitForText("with the key reader")
	b.clickOn("Show the secret key")
	b.waitForText(readerSecret)
	b.clickOn("Done")
	b.waitForText("with the key reader")

	b.pressTwice(`[action$="/revoke"] [value="letters"][name="key"]`)
	b.waitForText("The access key no longer works")
	b.open("/buckets")
	b.pressTwice(`[value="s3 add"]`)
	b.waitForText("Name the bucket")
	b.keys("letters\r")
	b.waitForText(`The bucket "letters" already exists`)
	b.press(`[name="stop"]`)

	b.open("/settings")
	b.press(`[value="s3 off"]`)
	b.waitForText(`The backups of the bucket "letters" stop`)
	b.press(`[name="stop"]`)

	b.open("/buckets/bucket?name=letters")
	b.pressTwice("#backup")
	b.wait(`document.querySelector("#backup[aria-checked=false]")`)
}
