//go:build exhaustive

package mobile_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/testuser"
)

// TestKotlin compiles the Kotlin layer and the guide's examples, and runs them on the JVM.
func TestKotlin(t *testing.T) {
	jvm := buildJVM(t)
	classes := filepath.Join(jvm, "classes")
	out := testuser.Build(t, "test/kotlin", fmt.Sprintf("appbackup/mobile/testdata/kotlin/build.sh %q", classes))
	classpath := strings.Join([]string{filepath.Join(out, "guide.jar"), classes, filepath.Join(out, "coroutines.jar")}, ":")

	m := testuser.New(t)
	url, group := startServers(t)
	m.Write("vaults", group)
	output := m.Must(filepath.Join(jvm, "jvm"), classpath, m.Home, url)
	if !strings.Contains(output, "The Kotlin examples work.") {
		t.Fatal(output)
	}
}
