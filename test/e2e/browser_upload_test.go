package e2e

import (
	"errors"
	"html/template"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/minio/minio-go/v7"

	"coffer/test/need"
	"coffer/test/testuser"
)

// uploadPage is a web application that lets the browser upload to its bucket. The header Content-Type of the PUT makes
// the browser send a preflight request.
var uploadPage = template.Must(template.New("").Parse(`<!doctype html>
<form action="{{.Post}}" method="post" enctype="multipart/form-data">
	{{range $name, $value := .Fields}}<input type="hidden" name="{{$name}}" value="{{$value}}">{{end}}
	<input type="file" name="file">
	<input type="submit" name="go" value="Upload">
</form>
<script>
async function upload() {
	const form = document.forms[0];
	const put = await fetch({{.Put}}, {method: "PUT", body: form.file.files[0], headers: {"Content-Type": "image/png"}});
	const get = await fetch({{.Get}});
	const unsigned = await fetch({{.Get}}.split("?")[0]);
	const fields = new FormData();
	Object.entries({{.ScriptFields}}).forEach(([name, value]) => fields.append(name, value));
	fields.append("file", form.file.files[0]);
	const post = await fetch(form.action, {method: "POST", body: fields});
	return [put.status, put.headers.get("ETag"), (await get.text()).length, unsigned.status, post.status].join(" ");
}
</script>`))

// A page of another origin uploads a file by a presigned PUT and by a form, and can read the responses.
func TestBrowserUploads(t *testing.T) {
	need.Programs(t, "chromium")
	t.Parallel()
	m := newMachine(t)
	m.setUpS3(t.TempDir())
	_, s3 := m.serveS3("uploads")
	content := strings.Repeat("0123456789", 150_000)
	m.Write("photo.png", content)

	pages := http.NewServeMux()
	application := httptest.NewServer(pages)
	defer application.Close()

	put, err := s3.PresignedPutObject(t.Context(), "uploads", "by-put", time.Hour)
	must(t, err)
	get, err := s3.PresignedGetObject(t.Context(), "uploads", "by-put", time.Hour, nil)
	must(t, err)
	policy := minio.NewPostPolicy()
	must(t, policy.SetBucket("uploads"))
	must(t, policy.SetKeyStartsWith("forms/"))
	must(t, policy.SetExpires(time.Now().Add(time.Hour)))
	_, scriptFields, err := s3.PresignedPostPolicy(t.Context(), policy)
	must(t, err)
	scriptFields = maps.Clone(scriptFields)
	scriptFields["key"] = "forms/by-script"

	must(t, policy.SetSuccessActionRedirect(application.URL+"/done"))
	post, fields, err := s3.PresignedPostPolicy(t.Context(), policy)
	must(t, err)
	fields["key"] = "forms/${filename}"

	pages.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		_ = uploadPage.Execute(w, map[string]any{
			"Put": put.String(), "Get": get.String(), "Post": post.String(),
			"Fields": fields, "ScriptFields": scriptFields,
		})
	})

	ctx := startChromium(t)
	waitFor := func(expression string) (value string) {
		testuser.Retry(t, expression, func() (err error) {
			value, err = chromedp.Run(ctx, chromedp.Evaluate[string](expression))
			if err == nil && value == "" {
				return errors.New("the value is empty")
			}
			return err
		})
		return value
	}
	must(t, chromedp.Do(ctx, chromedp.Navigate(application.URL),
		chromedp.SetUploadFiles(chromedp.CSS("[type=file]"), []string{m.Path("photo.png")})))

	waitFor(`upload().catch(String).then(text => { window.result = text }); "started"`)
	seen := waitFor(`window.result ?? ""`)
	stored, err := s3.StatObject(t.Context(), "uploads", "by-put", minio.StatObjectOptions{})
	if want := `200 "` + stored.ETag + `" 1500000 403 204`; err != nil || seen != want {
		t.Errorf("the script has seen %s, want %s; %v", seen, want, err)
	}

	must(t, chromedp.Do(ctx, chromedp.Click(chromedp.CSS("[type=submit]"))))
	if page := waitFor(`location.pathname == "/" ? "" : location.href`); !strings.Contains(page, "/done?bucket=") {
		t.Errorf("after the form, the browser shows %s", page)
	}

	for _, key := range []string{"by-put", "forms/by-script", "forms/photo.png"} {
		if got, err := getObject(t, s3, "uploads", key); got != content {
			t.Errorf("%s has %d bytes, want %d; %v", key, len(got), len(content), err)
		}
	}
}
