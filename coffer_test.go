package coffer_test

import (
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"coffer"
)

// mayImport is the import graph of docs/ARCHITECTURE.md. A package may import only the packages that are listed for it,
// and those in internal. Packages in internal import no other packages of coffer, except in tests and in packages for
// tests.
var mayImport = map[string][]string{
	".":                         {},
	"seal":                      {},
	"upstream":                  {},
	"test/buckettest":           {"upstream"},
	"test/faulty":               {"upstream"},
	"upstream/folder":           {"upstream", "upstream/layout"},
	"internal/limit":            {},
	"upstream/layout":           {"upstream"},
	"upstream/retry":            {"upstream"},
	"upstream/internal/sftp":    {"upstream", "upstream/layout", "internal/limit", "upstream/retry"},
	"upstream/open":             {"upstream", "upstream/folder", "internal/limit", "upstream/retry", "upstream/s3", "upstream/internal/sftp", "upstream/share"},
	"upstream/share":            {"upstream"},
	"upstream/internal/staging": {"upstream", "upstream/folder"},
	"upstream/s3":               {"upstream", "internal/limit", "upstream/retry"},
	"ppss":                      {},
	"raftstore":                 {},
	"hsm":                       {},
	"hsm/keystore":              {"hsm", "hsm/internal/tpm", "ppss"},
	"hsm/internal/tpm":          {"hsm"},
	"test/testtoken":            {"hsm/keystore"},
	"vault/protocol":            {"ppss"},
	"vault/internal/ledger":     {"vault/protocol"}, // never raftstore: Raft orders commands, it does not authorise them
	"vault/internal/friends":    {"ppss", "vault/protocol"},
	"vault/node":                {"raftstore", "vault/internal/friends", "vault/internal/ledger", "vault/protocol"},
	"vault/client":              {"ppss", "vault/internal/friends", "vault/protocol"},
	"test/testfiles":            {"backup/osfs", "backup/tree"},
	"test/testvault":            {"ppss", "vault/client", "vault/node", "vault/protocol"},
	"keyring":                   {"seal", "upstream", "vault/client"},
	"backup":                    {"backup/browse", "backup/internal/chunk", "internal/ignore", "backup/loss", "backup/maintenance", "backup/osfs", "backup/report", "backup/internal/reread", "backup/restore", "backup/internal/scan", "backup/snapshot", "backup/internal/store", "backup/tree", "seal", "upstream", "upstream/retry"},
	"backup/browse":             {"backup/internal/chunk", "backup/snapshot", "backup/internal/store", "backup/tree"},
	"backup/loss":               {"backup/internal/chunk", "backup/osfs", "backup/report", "backup/snapshot", "backup/internal/store", "backup/tree"},
	"backup/maintenance":        {"backup/internal/chunk", "backup/internal/pack", "backup/report", "backup/internal/scan", "backup/snapshot", "backup/internal/store", "backup/internal/table", "backup/tree", "seal", "upstream", "upstream/retry"},
	"backup/snapshot":           {"backup/internal/chunk", "backup/internal/field", "backup/internal/pack", "backup/report", "backup/internal/store", "backup/tree", "seal", "upstream"},
	"backup/transfer":           {"backup/internal/chunk", "backup/report", "internal/restic", "backup/internal/scan", "backup/snapshot", "backup/internal/store", "backup/tree", "upstream", "upstream/retry"},
	"test/testbucket":           {"upstream"},
	"backup/choose":             {"backup/browse", "backup/report", "backup/restore", "backup/snapshot", "backup/internal/store"},
	"backup/internal/chunk":     {},
	"backup/internal/field":     {},
	"internal/ignore":           {},
	"backup/internal/local":     {"backup/internal/chunk"},
	"backup/internal/pack":      {"backup/internal/chunk", "backup/internal/field"},
	"backup/osfs":               {"backup/tree"},
	"backup/report":             {},
	"internal/restic":           {},
	"backup/internal/reread":    {},
	"backup/restore":            {"internal/ignore", "backup/osfs", "backup/internal/pack", "backup/report", "backup/internal/store", "backup/internal/table", "backup/tree"},
	"backup/internal/scan":      {"backup/internal/chunk", "internal/ignore", "backup/internal/local", "backup/osfs", "backup/report", "backup/internal/reread", "backup/internal/store", "backup/tree"},
	"backup/internal/store":     {"backup/internal/chunk", "backup/internal/local", "backup/internal/pack", "backup/internal/table", "backup/tree", "seal", "upstream"},
	"backup/internal/table":     {"backup/internal/chunk", "backup/internal/pack"},
	"backup/tree":               {"backup/internal/chunk", "backup/internal/field"},
	"proxy":                     {"proxy/internal/index", "proxy/objects", "proxy/internal/s3", "proxy/internal/sign", "seal", "upstream"},
	"proxy/internal/index":      {"seal"},
	"proxy/objects":             {"proxy/internal/index", "seal", "upstream"},
	"proxy/internal/s3":         {},
	"proxy/internal/sign":       {"proxy/internal/s3"},
	"daemon":                    {".", "backup", "internal/ignore", "backup/osfs", "internal/notify", "internal/power", "daemon/internal/upkeep", "machine", "machine/apps", "upstream", "upstream/retry", "upstream/share"},
	"internal/notify":           {},
	"internal/power":            {},
	"daemon/internal/upkeep":    {"backup", "backup/choose", "backup/maintenance", "backup/osfs", "backup/snapshot", "machine", "machine/apps", "upstream"},
	"service/internal/web":      {"backup", "internal/ignore", "backup/loss", "backup/report", "daemon", "internal/notify", "machine", "machine/checkup", "machine/history", "machine/setup", "upstream", "upstream/retry"},
	"machine":                   {".", "backup", "internal/ignore", "backup/loss", "backup/snapshot", "backup/transfer", "backup/tree", "keyring", "machine/apps", "machine/internal/bucket", "seal", "upstream", "upstream/folder", "internal/limit", "upstream/open", "upstream/s3", "upstream/share", "upstream/internal/staging"},
	"machine/apps":              {"backup", "internal/ignore", "backup/osfs", "backup/tree"},
	"machine/internal/bucket":   {"backup", "backup/internal/scan", "backup/tree", "upstream"},
	"machine/checkup":           {"backup/loss", "backup/internal/reread", "backup/snapshot", "machine", "machine/apps", "machine/heirs", "machine/vault", "seal", "upstream"},
	"machine/heirs":             {"keyring", "machine", "upstream"},
	"machine/history":           {"backup", "backup/choose", "internal/ignore", "backup/loss", "backup/osfs", "backup/report", "backup/internal/scan", "backup/tree", "machine", "machine/apps", "machine/internal/bucket", "seal", "upstream"},
	"machine/setup":             {"backup", "backup/choose", "backup/report", "backup/snapshot", "keyring", "machine", "machine/apps", "machine/history", "seal", "upstream", "upstream/open", "upstream/share"},
	"machine/sheet":             {".", "keyring", "machine", "seal", "vault/client"},
	"machine/vault":             {"keyring", "machine", "upstream", "vault/client", "vault/protocol"},
	"appbackup":                 {"backup", "keyring", "seal", "upstream", "upstream/retry", "upstream/s3", "vault/client", "vault/protocol"},
	"appbackup/mobile":          {"appbackup"},
	"appbackup/example":         {"appbackup", "ppss", "vault/client", "vault/node", "vault/protocol"},
	"configs":                   {},
	"cmd/coffer":                {"cmd/internal/getkey", ".", "backup", "backup/choose", "internal/ignore", "backup/loss", "backup/maintenance", "backup/report", "internal/restic", "backup/transfer", "configs", "daemon", "internal/notify", "daemon/internal/upkeep", "keyring", "machine", "machine/apps", "machine/internal/bucket", "machine/checkup", "machine/heirs", "machine/history", "machine/setup", "machine/sheet", "machine/vault", "seal", "service", "upstream", "upstream/retry", "vault/client", "vault/protocol"},
	"cmd/coffer-restore":        {"cmd/internal/getkey", "backup", "backup/choose", "backup/loss", "backup/osfs", "backup/report", "keyring", "seal", "upstream", "upstream/folder", "upstream/layout"},
	"service":                   {".", "backup/loss", "backup/osfs", "daemon", "internal/notify", "internal/power", "service/internal/web", "keyring", "machine", "machine/checkup", "machine/history", "machine/sheet", "machine/vault", "proxy", "proxy/objects", "proxy/internal/sign", "seal", "upstream", "upstream/retry"},
	"cmd/internal/getkey":       {"keyring", "seal", "vault/client"},
	"cmd/coffer-vault":          {".", "hsm", "hsm/keystore", "vault/internal/friends", "vault/node", "vault/protocol"},
}

// homes lists the only packages that may import a large module. A name with a slash at the end includes all packages
// below it.
var homes = map[string][]string{
	"github.com/minio/minio-go":       {"upstream/s3", "proxy/internal/s3", "machine/internal/bucket"},
	"github.com/pkg/sftp":             {"upstream/internal/sftp"},
	"github.com/godbus":               {"internal/notify", "internal/power", "internal/udisks"},
	"github.com/wneessen/go-mail":     {"internal/notify"},
	"github.com/fsnotify":             {"daemon"},
	"github.com/hashicorp/":           {"raftstore"},
	"github.com/cockroachdb/pebble":   {"proxy/internal/index"},
	"github.com/miekg/pkcs11":         {"hsm"},
	"github.com/pelletier/go-toml":    {"internal/config"},
	"github.com/spf13/cobra":          {"cmd/"},
	"github.com/klauspost/compress":   {"backup/"},
	"github.com/zeebo/blake3":         {"backup/"},
	"github.com/cloudflare/circl":     {"ppss"},
	"filippo.io/nistec":               {"ppss", "hsm", "hsm/internal/tpm"},
	"github.com/google/go-tpm":        {"hsm/internal/tpm"},
	"github.com/hanwen/go-fuse":       {"cmd/coffer"},
	"github.com/trustelem/zxcvbn":     {"internal/strength"},
	"github.com/dustin/go-humanize":   {"internal/human", "internal/config"},
	"codeberg.org/go-pdf/fpdf":        {"machine/sheet"},
	"github.com/bep/imagemeta":        {"service/internal/web"},
	"rsc.io/qr":                       {"machine/sheet"},
	"github.com/coreos/go-systemd":    {"internal/telemetry"},
	"github.com/prometheus/":          {"internal/telemetry", "machine", "proxy", "daemon", "vault/node", "service", "cmd/"},
	"coffer/internal/telemetry":       {"machine", "daemon", "service", "cmd/"}, // it imports Prometheus
	"github.com/chromedp":             {"none"},
	"github.com/rogpeppe/go-internal": {"none"},
	"pgregory.net/rapid":              {"none"},
	"github.com/invopop/jsonschema":   {"none"},
	"testing":                         {"internal/", "test/buckettest"}, // programs must not import it, because it registers flags
}

// withoutHTTP are the packages of the S3 endpoint that can lose data. They must not import net/http, so that they can be
// read and tested without it.
var withoutHTTP = []string{"proxy/internal/index", "proxy/objects"}

// TestTree checks the import graph, formatting and package comments. It reads the
// files itself, because "go test" would cache the result of "go list" or gofmt.
func TestTree(t *testing.T) {
	documented := make(map[string]bool)
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && path != "." && (d.Name()[0] == '.' || d.Name() == "testdata" || path == "tools") {
			return filepath.SkipDir
		}
		if d.IsDir() || filepath.Ext(path) != ".go" {
			return nil
		}
		src, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if out, err := format.Source(src); err != nil || string(out) != string(src) {
			t.Errorf("%s: not formatted (%v)", path, err)
		}
		if strings.HasSuffix(path, "_test.go") {
			return nil
		}
		fset := token.NewFileSet()
		f, err := parser.ParseFile(fset, path, src, parser.ParseComments)
		if err != nil {
			return err
		}
		pkg := filepath.ToSlash(filepath.Dir(path))
		documented[pkg] = documented[pkg] || f.Doc != nil
		checkImports(t, pkg, path, f.Imports)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(documented) < 2 {
		t.Fatalf("only %d packages found: the search has a fault", len(documented))
	}
	for pkg, ok := range documented {
		if !ok {
			t.Errorf("%s: no package comment", pkg)
		}
	}
}

func checkImports(t *testing.T, pkg, path string, imports []*ast.ImportSpec) {
	inner := strings.HasPrefix(pkg, "internal/")
	driver := pkg == "test/chaos" || pkg == "test/e2e" || pkg == "test/kernel" || strings.HasPrefix(pkg, "bench")
	allowed, known := mayImport[pkg]
	if !known && !inner && !driver {
		t.Errorf("%s: %s has no row in mayImport", path, pkg)
	}
	for _, spec := range imports {
		to, _ := strconv.Unquote(spec.Path.Value)
		for mod, home := range homes {
			if strings.HasPrefix(to, mod) && !slices.ContainsFunc(home, func(h string) bool {
				return pkg == h || strings.HasSuffix(h, "/") && strings.HasPrefix(pkg, h)
			}) && !driver {
				t.Errorf("%s: only %v may import %s", path, home, to)
			}
		}
		if to == "net/http" && slices.Contains(withoutHTTP, pkg) {
			t.Errorf("%s: %s must not import net/http", path, pkg)
		}
		own, ours := strings.CutPrefix(to, "coffer/")
		if to == "coffer" {
			own, ours = ".", true
		}
		engine := strings.HasPrefix(own, "backup/") && slices.Contains(allowed, "backup") // users of the engine see all its parts
		if ours && !strings.HasPrefix(own, "internal/") && !slices.Contains(allowed, own) && !engine && !driver {
			t.Errorf("%s: %s must not import %s", path, pkg, to)
		}
	}
}

// TestNoSkips: no test may skip. A test that cannot run must fail.
func TestNoSkips(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, "_test.go") || path == "coffer_test.go" {
			return err
		}
		src, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for i, line := range strings.Split(string(src), "\n") {
			if strings.Contains(line, ".Skip(") || strings.Contains(line, ".SkipNow(") || strings.Contains(line, ".Skipf(") {
				t.Errorf("%s:%d: a test must not skip itself", path, i+1)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestNamedTestsExist: every test that a document names as evidence exists.
func TestNamedTestsExist(t *testing.T) {
	tests, named := make(map[string]bool), make(map[string]string)
	name := regexp.MustCompile("`(Test[A-Z][A-Za-z0-9]*)`")
	fn := regexp.MustCompile(`(?m)^func (Test[A-Z][A-Za-z0-9]*)\(`)
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			if err == nil && path != "." && d.Name()[0] == '.' {
				return filepath.SkipDir
			}
			return err
		}
		doc := filepath.Ext(path) == ".md"
		if !doc && !strings.HasSuffix(path, "_test.go") {
			return nil
		}
		src, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if doc {
			for _, m := range name.FindAllSubmatch(src, -1) {
				named[string(m[1])] = path
			}
			return nil
		}
		for _, m := range fn.FindAllSubmatch(src, -1) {
			tests[string(m[1])] = true
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(named) < 20 {
		t.Errorf("only %d tests found in documents: the search has a fault", len(named))
	}
	for n, path := range named {
		if !tests[n] {
			t.Errorf("%s names %s, which does not exist", path, n)
		}
	}
}

// TestAddress keeps the address of the project in one place. README.md repeats it in the
// lines that install coffer.
func TestAddress(t *testing.T) {
	text, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	links := regexp.MustCompile(`https://\S+/coffer_\w+\.`).FindAllString(string(text), -1)
	if len(links) == 0 {
		t.Error("README.md does not install a release")
	}
	for _, link := range links {
		if !strings.HasPrefix(link, coffer.Address+"/") {
			t.Errorf("README.md: %s is not below coffer.Address, %s", link, coffer.Address)
		}
	}
	err = filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && (d.Name()[0] == '.' || path == "bin" || path == "dist"):
			return filepath.SkipDir
		case d.IsDir() || d.Name()[0] == '.' || path == "README.md" || path == "coffer.go":
			return nil
		}
		text, err := os.ReadFile(path)
		if strings.Contains(string(text), coffer.Address) {
			t.Errorf("%s repeats coffer.Address", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestVersion(t *testing.T) {
	if coffer.Version() == "" {
		t.Error("Version is empty")
	}
}
