package need

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// recorder is a test that only records how it ends.
type recorder struct {
	testing.TB
	result string
}

func (r *recorder) Skipf(format string, args ...any)  { r.end("skip: "+format, args) }
func (r *recorder) Fatalf(format string, args ...any) { r.end("fail: "+format, args) }

func (r *recorder) end(format string, args []any) {
	r.result = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestModes(t *testing.T) {
	Linux(t)
	t.Setenv(OuterUser, "1000")
	original := searchPath
	searchPath = nil
	defer func() { searchPath = original }()

	sqlite := func(t testing.TB) { Programs(t, "sqlite3") }
	wine := func(t testing.TB) { Programs(t, "wine") }
	minio := func(t testing.TB) { Tool(t, "/absent/minio") }
	for _, tt := range []struct {
		mode string
		need func(testing.TB)
		want string
	}{
		{"", sqlite, "skip: needs sqlite3 (Debian package sqlite3)"},
		{"light", sqlite, "fail: needs sqlite3"},
		{"all", sqlite, "fail: needs sqlite3"},
		{"", wine, "skip: needs wine"},
		{"light", wine, `fail: "make test" does not install wine`},
		{"all", wine, "fail: needs wine"},
		{"", Root, "skip: needs root"},
		{"light", Root, "skip: needs root"},
		{"all", Root, "fail: needs root"},
		{"", minio, "skip: needs minio"},
		{"all", minio, "runs"},
	} {
		t.Setenv(modeVariable, tt.mode)
		test := &recorder{TB: t, result: "runs"}
		done := make(chan struct{})
		go func() {
			defer close(done)
			tt.need(test)
		}()
		<-done

		if !strings.HasPrefix(test.result, tt.want) {
			t.Errorf("in the mode %q: got %q, want %q", tt.mode, test.result, tt.want)
		}
	}
}

func TestMakefileInstallsPrograms(t *testing.T) {
	makefile, err := os.ReadFile("../../Makefile")
	if err != nil {
		t.Fatal(err)
	}

	for variable, table := range map[string]map[string]string{"TEST_PACKAGES": light, "HEAVY_PACKAGES": heavy} {
		definition := regexp.MustCompile(variable + ` :=(.*\\\n)*.*`).Find(makefile)
		installed := strings.Fields(string(definition))
		for _, name := range table {
			if !slices.Contains(installed, name) {
				t.Errorf("%s lacks %s", variable, name)
			}
		}
	}
}
