package config

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"coffer/internal/calendar"
	"coffer/internal/env"
)

// Settings is the content of coffer.toml.
type Settings struct {
	StateDir string `toml:"state_dir,omitempty"` // key, state of the service and index of the S3 gateway
	CacheDir string `toml:"cache_dir,omitempty"` // may be deleted at any time
	Control  string `toml:"control,omitempty"`   // unix socket of the service; default control.sock in StateDir
	Host     string `toml:"host,omitempty"`      // name of this machine in the backups; default: the host name

	Folders  []Folder `toml:"folder,omitempty"`   // what to back up; none for a machine that only restores or runs the S3 gateway
	Targets  []Target `toml:"target,omitempty"`   // where to back up; each target has complete backups
	Schedule []string `toml:"schedule,omitempty"` // back up only at these times, such as "02:30" or "Mon..Fri 20:15"; default: when files change
	Keep     Keep     `toml:"keep,omitzero"`      // retention policy
	Limits   []Limit  `toml:"limit,omitempty"`    // speed to and from all buckets and servers together, by time of day
	S3       S3       `toml:"s3,omitzero"`

	Maintenance Maintenance `toml:"maintenance,omitzero"`
	Notify      Notify      `toml:"notify,omitzero"`
	Power       Power       `toml:"power,omitzero"`
	Web         Web         `toml:"web,omitzero"`
	Vault       VaultClient `toml:"vault,omitzero"`
	Heirs       Heirs       `toml:"heirs,omitzero"`
	Log         Log         `toml:"log,omitzero"`
	Metrics     Metrics     `toml:"metrics,omitzero"`

	// Ignored lists the values in the file whose unit is unclear. The defaults apply in their place.
	Ignored []*Error `toml:"-"`
}

// DefaultS3Listen is the default of [S3.Listen].
const DefaultS3Listen = "127.0.0.1:9421"

// S3 is the local S3 gateway.
type S3 struct {
	Target     string  `toml:"target,omitempty"`      // name of the target that stores the objects; default: the first
	Listen     string  `toml:"listen,omitempty"`      // host:port; default 127.0.0.1:9421 if there is a key
	TLSCert    string  `toml:"tls_cert,omitempty"`    // PEM file with the certificate and its intermediates; read again when it changes; "": no TLS
	TLSKey     string  `toml:"tls_key,omitempty"`     // PEM file (0600) with its private key
	AllowPlain bool    `toml:"allow_plain,omitempty"` // accept plain HTTP from other machines
	Region     string  `toml:"region,omitempty"`      // region that the gateway reports; default "us-east-1"
	Domain     string  `toml:"domain,omitempty"`      // host name of the gateway; allows BUCKET.DOMAIN
	Keys       []S3Key `toml:"key,omitempty"`         // access keys of the clients that may use the S3 gateway

	CacheSize *Size `toml:"cache_size,omitempty"` // of the objects on the local disk; 0: none; default: 1GiB if the target is remote

	NoBackup []string `toml:"no_backup,omitempty"` // buckets that are not backed up unless they have a Folder; "*" matches anything

	LogNames       bool     `toml:"log_names,omitempty"`       // the log has the names of objects
	TrustedProxies []string `toml:"trusted_proxies,omitempty"` // addresses or networks of reverse proxies whose X-Forwarded-For is believed

	err error // see Check
}

// Check returns the first error in the S3 gateway's configuration. [Load] does not report such errors, so that
// backups keep running without the gateway.
func (s3 *S3) Check() error { return s3.err }

// URL returns the address of the S3 gateway for programs on this machine.
func (s3 *S3) URL() string {
	scheme := "http://"
	if s3.TLSCert != "" {
		scheme = "https://"
	}
	if !s3.OnAllInterfaces() {
		return scheme + s3.Listen
	}

	// Everywhere has parsed the address, so this cannot fail.
	_, port, _ := net.SplitHostPort(s3.Listen)
	return scheme + net.JoinHostPort("127.0.0.1", port)
}

// OnLoopback reports whether the address of the S3 gateway is reachable only from this machine.
func (s3 *S3) OnLoopback() bool { return isLoopback(s3.Listen) }

// OnAllInterfaces reports whether the S3 gateway listens on all interfaces, which makes it reachable from containers.
// Other machines still need TLS or AllowPlain.
func (s3 *S3) OnAllInterfaces() bool {
	host, _, err := net.SplitHostPort(s3.Listen)
	return err == nil && (host == "" || net.ParseIP(host).IsUnspecified())
}

// ProxyNetworks returns TrustedProxies as networks. [S3.Check] reports those that are invalid, which contain no address.
func (s3 *S3) ProxyNetworks() (networks []netip.Prefix) {
	for _, text := range s3.TrustedProxies {
		network, _ := netip.ParsePrefix(text)
		if address, err := netip.ParseAddr(text); err == nil {
			network = netip.PrefixFrom(address, address.BitLen())
		}
		networks = append(networks, network)
	}
	return networks
}

// S3Key holds the credentials and permissions of an S3 client.
type S3Key struct {
	AccessKey  string   `toml:"access_key" json:"access_key"`     // 3 to 128 letters, digits, "-", "_", "."; public
	SecretFile string   `toml:"secret_file" json:"secret_file"`   // file (0600) with the secret key, at least 8 characters
	Buckets    []string `toml:"buckets,omitempty" json:"buckets"` // buckets that the client may use; "*" at the end matches anything; default: all
	Rights     string   `toml:"rights,omitempty" json:"rights"`   // "read", "write" (default: reads and writes) or "bypass" (also ends governance and legal holds)
}

// VaultClient configures the vault of "coffer password".
type VaultClient struct {
	SeparateCard bool `toml:"card_apart,omitempty"` // do not store the card next to the backups on disks
}

// Web configures the web UI.
type Web struct {
	Listen string `toml:"listen,omitempty"` // IP:port on loopback; "": a free port, chosen when "coffer web" first runs
}

// Log configures the log on standard error.
type Log struct {
	Level string `toml:"level,omitempty"` // "debug", "info" (default), "warn" or "error"
}

// Metrics configures the listener for /metrics.
type Metrics struct {
	Listen string `toml:"listen,omitempty"` // host:port; "": no listener
}

// OnLoopback reports whether only this machine can reach the listener.
func (m Metrics) OnLoopback() bool { return isLoopback(m.Listen) }

// Heirs is the text on the sheets of "coffer heirs".
type Heirs struct {
	Owner  string   `toml:"owner,omitempty"`  // the owner's name in the family
	People []string `toml:"people,omitempty"` // three names with telephone numbers, in the order of the sheets
	Place  string   `toml:"place,omitempty"`  // where the disk is
}

// Names returns the heirs' names, stripping any telephone numbers from the entries in h.People.
func (h Heirs) Names() (all []string) {
	for _, p := range h.People {
		if end := strings.IndexAny(p, ",(+0123456789"); end > 0 {
			p = p[:end]
		}
		all = append(all, strings.TrimSpace(p))
	}
	return all
}

func (s *Settings) hasTarget(name string) bool {
	return slices.ContainsFunc(s.Targets, func(t Target) bool { return t.Name == name })
}

// complete applies the defaults to s and reports errors to d. It clones the slices that it modifies, so that shallow
// copies of s are unaffected.
func (s *Settings) complete(d *document) {
	s.Targets = slices.Clone(s.Targets)
	s.Folders = slices.Clone(s.Folders)
	s.Limits = slices.Clone(s.Limits)
	s.Host = cmp.Or(s.Host, hostname(), "localhost")

	s.completePaths(d)
	s.completeTargets(d)
	if _, err := calendar.Parse(s.Schedule); err != nil {
		d.fail("schedule", "%w", err)
	}
	s.Keep.complete(d, "")
	s.Keep.All = s.Keep.All || s.IgnoresKeep()
	s.completeFolders(d)

	s.Maintenance.complete(d)
	s.Notify.complete(d)
	s.Power.complete(d)
	s.completeLimits(d)
	s.completeS3(document{file: d.file, text: d.text, dir: d.dir})

	if n := len(s.Heirs.People); n != 0 && n != 3 {
		d.fail("heirs.people", "needs three people, not %d", n)
	}

	d.checkAddress("web.listen", s.Web.Listen)
	if at, _ := netip.ParseAddrPort(s.Web.Listen); s.Web.Listen != "" && !at.Addr().IsLoopback() {
		d.fail("web.listen", "%q is not a loopback address such as 127.0.0.1", s.Web.Listen)
	}

	s.Log.Level = cmp.Or(s.Log.Level, "info")
	d.checkOneOf("log.level", s.Log.Level, "debug", "info", "warn", "error")

	d.checkAddress("metrics.listen", s.Metrics.Listen)
}

func (s *Settings) completePaths(d *document) {
	state, cache := userStateDir(), userCacheDir()
	if d.dir == systemDir {
		state = "/var/lib/coffer"
		cache = "/var/cache/coffer"
	}

	s.StateDir = cmp.Or(s.StateDir, state)
	d.expandPath("state_dir", &s.StateDir)
	s.CacheDir = cmp.Or(s.CacheDir, cache)
	d.expandPath("cache_dir", &s.CacheDir)
	s.Control = cmp.Or(s.Control, filepath.Join(s.StateDir, "control.sock"))
	d.expandPath("control", &s.Control)
}

func (s *Settings) completeTargets(d *document) {
	if len(s.Targets) == 0 {
		d.fail("target", "missing: at least one [[target]] is required")
	}

	names := make(map[string]bool)
	for i := range s.Targets {
		s.Targets[i].complete(d, fmt.Sprintf("target[%d].", i), names)
	}
}

// completeFolders applies the defaults to the backup sources, and rejects any that is one of coffer's own directories
// ([Settings.OwnDirs]). Call completePaths and completeTargets first, to make those directories absolute.
func (s *Settings) completeFolders(d *document) {
	names := make(map[string]bool)
	for i := range s.Folders {
		at := fmt.Sprintf("folder[%d].", i)
		s.Folders[i].complete(d, at, s.Schedule, names)
		if slices.Contains(s.OwnDirs(), s.Folders[i].Path) {
			d.fail(at+"path", "coffer writes its own files there, so each backup would contain the last one; "+
				"choose a subfolder or move coffer's files")
		}
	}
}

func (s *Settings) completeLimits(d *document) {
	for i := range s.Limits {
		limit := &s.Limits[i]
		limit.To = cmp.Or(limit.To, Clock(day))
		if limit.From == limit.To {
			d.fail(fmt.Sprintf("limit[%d].to", i), "must not be the same as from")
		}
	}
}

// completeS3 applies the S3 gateway's defaults and validates its settings. It saves any error for [S3.Check] to report
// later, so that a misconfigured gateway does not prevent backups. d must be separate from the document that collects
// the other settings' errors.
func (s *Settings) completeS3(d document) {
	s3 := &s.S3
	s3.Keys = slices.Clone(s3.Keys)

	if len(s.Targets) > 0 {
		s3.Target = cmp.Or(s3.Target, s.Targets[0].Name)
	}
	if !s.hasTarget(s3.Target) {
		d.fail("s3.target", "there is no target %q", s3.Target)
	}

	s3.Region = cmp.Or(s3.Region, "us-east-1")
	if s3.Domain != "" && !domainPattern.MatchString(s3.Domain) {
		d.fail("s3.domain", `%q: want a host name without a port, such as "s3.example.org"`, s3.Domain)
	}

	for i, network := range s3.ProxyNetworks() {
		if !network.IsValid() {
			d.fail("s3.trusted_proxies", `%q: want an IP address, or a network such as "10.0.0.0/8"`, s3.TrustedProxies[i])
		}
	}

	if len(s3.Keys) > 0 {
		s3.Listen = cmp.Or(s3.Listen, DefaultS3Listen)
	}
	d.checkAddress("s3.listen", s3.Listen)
	d.expandPath("s3.tls_cert", &s3.TLSCert)
	d.expandPath("s3.tls_key", &s3.TLSKey)
	if (s3.TLSCert == "") != (s3.TLSKey == "") {
		d.fail("s3.tls_cert", "tls_cert and tls_key must be set together")
	}

	// A listener on all addresses is exempt. Without TLS or allow_plain, it accepts only this machine and its
	// containers.
	onNetwork := s3.Listen != "" && !isLoopback(s3.Listen) && !s3.OnAllInterfaces()
	if onNetwork && s3.TLSCert == "" && !s3.AllowPlain {
		d.fail("s3.listen", "%q can be reached from other computers: that needs tls_cert and tls_key, "+
			"or allow_plain = true", s3.Listen)
	}

	seen := make(map[string]bool)
	for i := range s3.Keys {
		s3.Keys[i].complete(&d, fmt.Sprintf("s3.key[%d].", i), seen)
	}
	s3.err = d.err
}

func (k *S3Key) complete(d *document, at string, seen map[string]bool) {
	k.Rights = cmp.Or(k.Rights, "write")
	d.checkUniqueName(at+"access_key", k.AccessKey, accessKeySyntax, seen)
	d.checkRequired(at+"secret_file", k.SecretFile)
	d.expandPath(at+"secret_file", &k.SecretFile)
	d.checkOneOf(at+"rights", k.Rights, "read", "write", "bypass")

	for _, b := range k.Buckets {
		tooShort := len(b) < 3 && !strings.HasSuffix(b, "*")
		if !bucketPattern.MatchString(b) || len(b) > 63 || tooShort {
			d.fail(at+"buckets", `%q: want the name of a bucket, such as "photos", or a prefix, such as "photos*"`, b)
		}
	}
}

// Env lets tests replace the host name. See package env.
type Env interface {
	Hostname() string
}

// hostname returns the name of the machine, or "" if it is unknown.
func hostname() string {
	if e, simulated := env.As[Env](); simulated {
		return e.Hostname()
	}

	name, err := os.Hostname()
	if err != nil {
		return ""
	}
	return name
}
