package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"

	"coffer/internal/calendar"
	"coffer/internal/durable"
)

// User is the content of coffer.toml.
type User struct {
	StateDir string `toml:"state_dir,omitempty"` // key, state of the service and index of the gateway; for the default, see defaultDirs
	CacheDir string `toml:"cache_dir,omitempty"` // may be deleted at any time; for the default, see defaultDirs
	Control  string `toml:"control,omitempty"`   // unix socket of the service; default control.sock in StateDir
	Host     string `toml:"host,omitempty"`      // name of this machine in the backups; default: the host name

	Folders  []Folder `toml:"folder,omitempty"`   // what to back up; none for a machine that only restores or runs the gateway
	Targets  []Target `toml:"target,omitempty"`   // where to back up; each target has complete backups
	Schedule []string `toml:"schedule,omitempty"` // back up only at these times, such as "02:30" or "Mon..Fri 20:15"; default: when files change
	Keep     Keep     `toml:"keep,omitzero"`      // which backups are kept
	Limits   []Limit  `toml:"limit,omitempty"`    // speed to and from all buckets and servers together, by time of day
	Gateway  Gateway  `toml:"gateway,omitzero"`

	Maintenance Maintenance `toml:"maintenance,omitzero"`
	Notify      Notify      `toml:"notify,omitzero"`
	Power       Power       `toml:"power,omitzero"`
	Web         Web         `toml:"web,omitzero"`
	Vault       VaultClient `toml:"vault,omitzero"`
	Heirs       Heirs       `toml:"heirs,omitzero"`
	Log         Log         `toml:"log,omitzero"`
	Metrics     Metrics     `toml:"metrics,omitzero"`
}

// DefaultGateway is the default of [Gateway.Listen].
const DefaultGateway = "127.0.0.1:9421"

// Gateway is the local S3 endpoint.
type Gateway struct {
	Target     string       `toml:"target,omitempty"`      // name of the target that stores the objects; default: the first
	Listen     string       `toml:"listen,omitempty"`      // host:port; default 127.0.0.1:9421 if there is a key
	TLSCert    string       `toml:"tls_cert,omitempty"`    // PEM file with the certificate and its intermediates; read again when it changes; "": no TLS
	TLSKey     string       `toml:"tls_key,omitempty"`     // PEM file (0600) with its private key
	AllowPlain bool         `toml:"allow_plain,omitempty"` // allow plain HTTP on an address that other machines can reach
	Region     string       `toml:"region,omitempty"`      // region that clients must use; default "us-east-1"
	Keys       []GatewayKey `toml:"key,omitempty"`         // access keys of the programs that may use the gateway

	fault *Error // see Check
}

// Check returns the first mistake in the settings of the gateway. [LoadUser] does not return this mistake, so backups
// continue without the gateway.
func (g *Gateway) Check() error {
	if g.fault == nil {
		return nil
	}
	return g.fault
}

// GatewayKey gives an S3 program access.
type GatewayKey struct {
	AccessKey  string   `toml:"access_key" json:"access_key"`     // 3 to 128 letters, digits, "-", "_", "."; public
	SecretFile string   `toml:"secret_file" json:"secret_file"`   // file (0600) with the secret key, at least 8 characters
	Buckets    []string `toml:"buckets,omitempty" json:"buckets"` // buckets that the program may use; "*" at the end matches anything; default: all
	Rights     string   `toml:"rights,omitempty" json:"rights"`   // "read" or "write" (default: reads and writes)
}

// VaultClient configures the vault of "coffer password".
type VaultClient struct {
	CardApart bool `toml:"card_apart,omitempty"` // do not store the card next to the backups on disks
}

// LoadUser reads a settings file, sets the defaults and checks all values.
func LoadUser(file string) (*User, error) {
	u := new(User)
	data, err := read(file)
	if err != nil {
		return nil, err
	}
	d, err := decodeText(file, data, u)
	var fault *Error
	if errors.As(err, &fault) && (fault.Field == "gateway" || strings.HasPrefix(fault.Field, "gateway.")) {
		*u = User{Gateway: Gateway{fault: fault}}
		if data, err = withoutGateway(data); err == nil {
			d, err = decodeText(file, data, u)
		}
	}
	if err != nil {
		return nil, err
	}
	u.complete(d)
	if d.err != nil {
		return nil, d.err
	}
	return u, nil
}

// withoutGateway replaces the lines of the gateway's settings with empty lines.
func withoutGateway(data []byte) ([]byte, error) {
	all, _, err := parse(string(data))
	for i, p := range all {
		if within(p.field, "gateway") {
			all[i].own = strings.Repeat("\n", strings.Count(p.own, "\n"))
		}
	}
	return []byte(textOf(all)), err
}

// ParseUser parses the text of a settings file, without defaults and checks.
func ParseUser(text string) (*User, error) {
	u := new(User)
	if err := toml.NewDecoder(strings.NewReader(strings.TrimPrefix(text, byteOrderMark))).DisallowUnknownFields().Decode(u); err != nil {
		return nil, fmt.Errorf("reading saved settings: %w", err)
	}
	return u, nil
}

// header finds the beginning of each table.
var header = regexp.MustCompile(`(?m)^[ \t]*\[`)

// LoadNotify reads only [notify] and host from a settings file. It skips tables with a mistake, and returns no error:
// if the service does not start because of a mistake in the file, people must be told nevertheless.
func LoadNotify(file string) *User {
	var told struct {
		Host   string `toml:"host"`
		Notify Notify `toml:"notify"`
	}
	text, _ := read(file) // if the file cannot be read, use the defaults
	begin := 0
	for _, next := range append(header.FindAllIndex(text, -1), []int{len(text)}) {
		_ = toml.Unmarshal(text[begin:next[0]], &told)
		begin = next[0]
	}
	u := &User{Host: told.Host, Notify: told.Notify}
	dir, _ := filepath.Abs(filepath.Dir(file))
	d := &document{file: file, dir: dir} // ignore mistakes here; sending the message will report them
	u.completeHost()
	u.Notify.complete(d)
	u.Log.complete(d)
	return u
}

// WriteUser writes u to a file that only its owner can read. It leaves out empty values, and replaces
// an existing file.
func WriteUser(file string, u *User) error {
	text, err := encode(u)
	if err != nil {
		return fmt.Errorf("writing configuration %s: %w", file, err)
	}
	text = "# coffer: see coffer.toml(5); every key is explained in the example coffer.toml\n\n" + text
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return fmt.Errorf("writing configuration %s: %w", file, err)
	}
	if err := durable.WriteFile(file, []byte(text), 0o600); err != nil {
		return fmt.Errorf("writing configuration %s: %w", file, err)
	}
	return nil
}

// encode returns the text of settings. TOML can only store valid UTF-8, and the encoder would change other names.
func encode(u *User) (string, error) {
	if !utf8.ValidString(fmt.Sprint(*u)) {
		return "", errors.New("the settings cannot contain a path that is not valid UTF-8; rename the file or folder, or add the folder that contains it")
	}
	text, err := toml.Marshal(u)
	return string(text), err
}

// Completed returns a copy of u with all defaults. Relative paths start at dir.
func (u *User) Completed(dir string) (*User, error) {
	c := *u
	c.Targets, c.Folders, c.Gateway.Keys = slices.Clone(u.Targets), slices.Clone(u.Folders), slices.Clone(u.Gateway.Keys)
	c.Gateway.fault = nil
	return &c, c.Complete(dir)
}

// Complete sets the defaults in u and checks all values, for settings that do not come from a file. Relative paths
// start at dir.
func (u *User) Complete(dir string) error {
	d := &document{file: "configuration", dir: dir}
	u.complete(d)
	return d.err
}

func (u *User) complete(d *document) {
	state, cache := defaultDirs(d.dir)
	u.StateDir, u.CacheDir = cmp.Or(u.StateDir, state), cmp.Or(u.CacheDir, cache)
	d.path("state_dir", &u.StateDir)
	d.path("cache_dir", &u.CacheDir)
	u.Control = cmp.Or(u.Control, filepath.Join(u.StateDir, "control.sock"))
	d.path("control", &u.Control)
	u.completeHost()
	names := make(map[string]bool)
	for i := range u.Targets {
		u.Targets[i].complete(d, fmt.Sprintf("target[%d].", i), names)
	}
	if len(u.Targets) == 0 {
		d.fail("target", "missing: at least one [[target]] says where the backups go")
	}
	if _, err := calendar.Parse(u.Schedule); err != nil {
		d.fail("schedule", "%w", err)
	}
	u.Keep.complete(d)
	clear(names)
	for i := range u.Folders {
		at := fmt.Sprintf("folder[%d].", i)
		u.Folders[i].complete(d, at, u.Schedule, names)
		if slices.Contains(u.Own(), u.Folders[i].Path) {
			d.fail(at+"path", "coffer writes its own files there, so each backup would contain the last one; name a folder in it, or move coffer's files")
		}
	}
	u.Maintenance.complete(d)
	u.Notify.complete(d)
	u.Power.complete(d)
	for i := range u.Limits {
		u.Limits[i].complete(d, fmt.Sprintf("limit[%d].", i))
	}
	if u.Gateway.fault == nil {
		own := *d
		own.err = nil
		u.Gateway.complete(&own, u.Targets)
		errors.As(own.err, &u.Gateway.fault)
	}
	if n := len(u.Heirs.People); n != 0 && n != 3 {
		d.fail("heirs.people", "needs three people, not %d", n)
	}
	d.loopback("web.listen", u.Web.Listen)
	u.Log.complete(d)
	u.Metrics.complete(d)
}

func (u *User) completeHost() {
	if u.Host == "" {
		u.Host, _ = os.Hostname()
		u.Host = cmp.Or(u.Host, "localhost")
	}
}

func (g *Gateway) complete(d *document, targets []Target) {
	if len(targets) > 0 {
		g.Target = cmp.Or(g.Target, targets[0].Name)
		if !slices.ContainsFunc(targets, func(t Target) bool { return t.Name == g.Target }) {
			d.fail("gateway.target", "there is no target %q", g.Target)
		}
	}
	g.Region = cmp.Or(g.Region, "us-east-1")
	if len(g.Keys) > 0 {
		g.Listen = cmp.Or(g.Listen, DefaultGateway)
	}
	d.address("gateway.listen", g.Listen)
	d.path("gateway.tls_cert", &g.TLSCert)
	d.path("gateway.tls_key", &g.TLSKey)
	if (g.TLSCert == "") != (g.TLSKey == "") {
		d.fail("gateway.tls_cert", "tls_cert and tls_key belong together")
	}
	if g.Listen != "" && g.TLSCert == "" && !g.AllowPlain && !isLoopback(g.Listen) {
		d.fail("gateway.listen", "%q can be reached from other machines: that needs tls_cert and tls_key, or allow_plain = true", g.Listen)
	}
	seen := make(map[string]bool)
	for i := range g.Keys {
		k, at := &g.Keys[i], fmt.Sprintf("gateway.key[%d].", i)
		k.Rights = cmp.Or(k.Rights, "write")
		d.unique(at+"access_key", k.AccessKey, keyForm, seen)
		d.required(at+"secret_file", k.SecretFile)
		d.path(at+"secret_file", &k.SecretFile)
		d.oneOf(at+"rights", k.Rights, "read", "write")
		for _, b := range k.Buckets {
			if !bucketPattern.MatchString(b) || len(b) > 63 || len(b) < 3 && !strings.HasSuffix(b, "*") {
				d.fail(at+"buckets", `%q: want the name of a bucket, such as "photos", or its beginning, such as "photos*"`, b)
			}
		}
	}
}
