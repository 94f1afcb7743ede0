package need

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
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
	chromium := func(t testing.TB) { Programs(t, "chromium") }
	minio := func(t testing.TB) { Tool(t, "/absent/minio") }
	restic := func(t testing.TB) { Tool(t, "/absent/restic") }

	short := flag.Lookup("test.short").Value
	defer short.Set(short.String())

	for _, tt := range []struct {
		mode  string
		short bool
		need  func(testing.TB)
		want  string
	}{
		{"", false, sqlite, "skip: needs sqlite3 (Debian package sqlite3)"},
		{"all", true, sqlite, "fail: needs sqlite3"},
		{"all", false, sqlite, "fail: needs sqlite3"},
		{"", false, wine, "skip: needs wine"},
		{"all", true, wine, "skip: slow"},
		{"ci", false, wine, "skip: nightly"},
		{"ci", false, chromium, "fail: needs chromium"},
		{"ci", true, chromium, "skip: slow"},
		{"ci", false, restic, "skip: nightly"},
		{"ci", false, Slow, "runs"},
		{"all", false, Nightly, "runs"},
		{"all", false, wine, "fail: needs wine"},
		{"", false, Root, "skip: needs root"},
		{"all", true, Root, "skip: needs root"},
		{"all", false, Root, "fail: needs root"},
		{"", false, minio, "skip: needs minio"},
		{"all", true, minio, "runs"},
		{"all", true, restic, "skip: slow"},
		{"all", false, restic, "runs"},
		{"all", true, Slow, "skip: slow"},
		{"all", false, Slow, "runs"},
	} {
		t.Setenv(modeVariable, tt.mode)
		if err := short.Set(strconv.FormatBool(tt.short)); err != nil {
			t.Fatal(err)
		}

		test := &recorder{TB: t, result: "runs"}
		done := make(chan struct{})
		go func() {
			defer close(done)
			tt.need(test)
		}()
		<-done

		if !strings.HasPrefix(test.result, tt.want) {
			t.Errorf("mode %q, short %v: got %q, want %q", tt.mode, tt.short, test.result, tt.want)
		}
	}
}

func TestMakefileInstallsPrograms(t *testing.T) {
	makefile, err := os.ReadFile("../../Makefile")
	if err != nil {
		t.Fatal(err)
	}

	tables := map[string]map[string]string{"TEST_PACKAGES": light, "SLOW_PACKAGES": heavy, "NIGHTLY_PACKAGES": nightly}
	for variable, table := range tables {
		definition := regexp.MustCompile(variable + ` :=(.*\\\n)*.*`).Find(makefile)
		installed := strings.Fields(string(definition))
		for _, name := range table {
			if !slices.Contains(installed, name) {
				t.Errorf("%s lacks %s", variable, name)
			}
		}
	}
}
