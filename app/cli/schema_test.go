package cli

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	infer "github.com/invopop/jsonschema"

	"coffer/app/dismiss"
	"coffer/app/gateway"
	"coffer/app/install"
	"coffer/app/keys"
	"coffer/app/op"
	"coffer/app/restore"
	"coffer/app/sources"
	"coffer/app/space"
	"coffer/app/targets"
	"coffer/backup/report"
	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/machine/catalog"
	"coffer/machine/room"
	"coffer/seal"
)

var update = flag.Bool("update", false, "regenerate docs/json and the command reference")

// jsonResults are what the commands print with --json.
var jsonResults = map[string]any{
	"backup": sources.BackupResult{}, "check": targets.CheckResult{}, "find": []catalog.SearchResult{},
	"dismiss": dismiss.DismissResult{}, "forget": space.ForgetResult{}, "heirs": heirsResult{}, "history": []catalog.ChangeSet{}, "key": []unlockMethod{}, "key print": keyPrintResult{}, "key replace": keys.ReplaceKeyResult{}, "key try": passwordResult{},
	"friends": friendsResult{}, "friends group": groupResult{}, "friends invite": keys.Invitation{},
	"password": passwordResult{}, "recover": install.RecoverResult{}, "restore": restore.RestoreResult{},
	"s3 env": gateway.EndpointAccess{}, "s3 key add": s3KeyAddResult{}, "s3 key list": []config.S3Key{}, "setup": install.SetupResult{}, "exclude": []sources.ExcludeResult{}, "status": statusResult{},
	"room": space.RoomResult{}, "s3 add": s3AddResult{}, "s3 on": s3OnResult{}, "s3 list": []listedBucket{},
	"target": []target{}, "web": webResult{}, "error": errorResult{}, "outcome": op.Outcome{},
}

// sameSchemaAs maps a command to another one that prints the same type.
var sameSchemaAs = map[string]string{
	"key list": "key", "target list": "target",
	"friends confirm": "friends", "friends join": "friends", "friends list": "friends", "friends remove": "friends",
}

// onlyOutcome matches the commands that only change or test something.
var onlyOutcome = regexp.MustCompile(
	`^(add|import|load|off|pause|purge|remove|config (confirm|test)|(heirs|notify|target) \w+|s3 (abort|off|move|remove|resume|key remove|key restore)|service start)$`)

// schemaOf returns the JSON schema of an answer. The descriptions are the comments of its type.
func schemaOf(t *testing.T, name string, answer any, comments map[string]string) []byte {
	t.Helper()
	r := infer.Reflector{Anonymous: true, AllowAdditionalProperties: true, CommentMap: comments, Mapper: func(typ reflect.Type) *infer.Schema {
		switch typ {
		case reflect.TypeFor[time.Duration]():
			return &infer.Schema{Type: "integer", Description: "nanoseconds"}
		case reflect.TypeFor[advice.Hint]():
			return &infer.Schema{Type: "string"}
		case reflect.TypeFor[report.GapKind]():
			return enumOf(t, typ, "backup/report/gap.go")
		case reflect.TypeFor[report.Cause]():
			return enumOf(t, typ, "backup/report/report.go")
		case reflect.TypeFor[problem.Kind]():
			return enumOf(t, typ, problemKindFiles...)
		case reflect.TypeFor[problem.Cause]():
			return enumOf(t, typ, "internal/problem/kind.go")
		case reflect.TypeFor[problem.Severity]():
			return &infer.Schema{Type: "string", Enum: []any{"error", "warning", "info", "passed"}}
		case reflect.TypeFor[daemon.Reason]():
			return enumOf(t, typ, "daemon/due.go")
		case reflect.TypeFor[room.Kind]():
			return enumOf(t, typ, "machine/room/room.go")
		case reflect.TypeFor[seal.ID]():
			return &infer.Schema{Type: "string", Pattern: "^[0-9a-f]{32}$"}
		}
		return nil
	}}

	// The reflector knows a type only by its name, so two types with one name would share a schema.
	types := make(map[string]reflect.Type)
	r.Namer = func(typ reflect.Type) string {
		name := typ.Name()
		if other, taken := types[name]; taken && other != typ && name != "" {
			return path.Base(typ.PkgPath()) + "." + name
		}
		types[name] = typ
		return name
	}

	s := r.Reflect(answer)
	s.ID, s.Title = "", `what "coffer `+name+` --json" prints`
	if name == "error" {
		s.Title = "what every command writes to standard error with --json when it fails"
	}
	if name == "outcome" {
		s.Title = "what a command without a schema of its own prints with --json"
	}
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	return append(text, '\n')
}

var problemKindFiles = []string{
	"internal/problem/kind.go", "machine/checkup/checks.go", "machine/checkup/settings.go", "machine/heirs.go",
}

// A script must be able to act on a kind without knowing which command printed it.
func TestKindsHaveOneMeaning(t *testing.T) {
	t.Chdir("../..")
	sameMeaning := []any{"damage", "degraded", "newer coffer", "ransomware", "unrestored"}

	kinds := enumOf(t, reflect.TypeFor[report.GapKind](), "backup/report/gap.go").Enum
	for _, kind := range enumOf(t, reflect.TypeFor[problem.Kind](), problemKindFiles...).Enum {
		if slices.Contains(kinds, kind) && !slices.Contains(sameMeaning, kind) {
			t.Errorf("%q has two meanings", kind)
		}
		kinds = append(kinds, kind)
	}
}

// enumOf returns the schema of a string type, with the constants that the files declare for it.
func enumOf(t *testing.T, typ reflect.Type, files ...string) *infer.Schema {
	var source []byte
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		source = append(source, text...)
	}

	s := &infer.Schema{Type: "string"}
	var meanings []string
	for _, found := range regexp.MustCompile(typ.Name()+` = "(.+)" +// (.+)`).FindAllStringSubmatch(string(source), -1) {
		s.Enum = append(s.Enum, found[1])
		meanings = append(meanings, found[1]+": "+found[2])
	}
	s.Description = strings.Join(meanings, "\n")
	return s
}

func schemaFile(dir, name string) string {
	return filepath.Join(dir, strings.ReplaceAll(name, " ", "-")+".json")
}

// docs/json contains a schema for each command that prints JSON. It matches the type of the answer.
func TestSchemas(t *testing.T) {
	t.Chdir("../..")
	const dir = "docs/json"
	var comments infer.Reflector
	packages := []string{
		"app", "machine", "backup", "daemon", "keyring", "internal/config", "internal/ignore", "internal/notify",
		"internal/problem",
	}
	for _, pkg := range packages {
		if err := comments.AddGoComments("coffer", pkg); err != nil {
			t.Fatal(err)
		}
	}
	for name, answer := range jsonResults {
		want := schemaOf(t, name, answer, comments.CommentMap)
		if *update {
			if err := os.WriteFile(schemaFile(dir, name), want, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := os.ReadFile(schemaFile(dir, name)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is not the schema of %T (%v): go test ./app/cli -run TestSchemas -update", schemaFile(dir, name), answer, err)
		}
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.json"))
	if err != nil || len(files) != len(jsonResults) {
		t.Errorf("%s has %d schemas, want %d (%v)", dir, len(files), len(jsonResults), err)
	}
}

// Different paths stay different in JSON, even if they are not UTF-8. A program can get the original bytes back.
func TestJSONOfBytes(t *testing.T) {
	var out bytes.Buffer
	a := newCLI(nil, &out, &out)
	if err := a.printJSON([]version{{Path: "caf\xe9"}, {Path: "caf\xe8"}, {Path: "café"}}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`"caf\udce9"`, `"caf\udce8"`, `"café"`} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%s is missing: %s", want, out.String())
		}
	}
}
