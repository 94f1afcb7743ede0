package proxy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// TestSDKs runs the AWS SDKs with their default settings, in a region that the gateway does not report. With a host
// name, the SDKs for JavaScript and Ruby put the bucket into it.
func TestSDKs(t *testing.T) {
	need.Programs(t, "ruby", "/usr/lib/python3/dist-packages/boto3")
	need.Mounts(t)
	modules := filepath.Dir(testuser.Tool(t, "sdk/node_modules/.package-lock.json"))
	t.Parallel()
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}

	for program, script := range map[string]string{"node": "sdk.cjs", "ruby": "sdk.rb", "python3": "sdk.py"} {
		for _, host := range []string{"127.0.0.1", "s3.home.example"} {
			t.Run(program+"/"+host, func(t *testing.T) {
				t.Parallel()
				g := startEndpoint(t, func(c *Config) { c.Domain = "s3.home.example" })
				s := newShell(t, g)
				s.env = append(s.env, "AWS_REGION=eu-central-1", "AWS_DEFAULT_REGION=eu-central-1",
					"AWS_ENDPOINT_URL="+strings.Replace(g.url, "127.0.0.1", host, 1),
					"NODE_PATH="+modules)

				hosts := []byte("127.0.0.1 localhost s3.home.example app.s3.home.example\n")
				if err := os.WriteFile(filepath.Join(s.dir, "hosts"), hosts, 0o644); err != nil {
					t.Fatal(err)
				}
				out := s.run("unshare", "--mount", "sh", "-c", `mount --bind hosts /etc/hosts && exec "$@"`, "sh",
					program, filepath.Join(root, "proxy/testdata", script))
				if !strings.HasSuffix(out, "done\n") {
					t.Errorf("the script has not ended:\n%s", out)
				}
			})
		}
	}
}
