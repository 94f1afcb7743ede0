package config

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"coffer/internal/disk"
)

// Target is a storage location that holds complete backups: a folder, a disk, a bucket or a server.
type Target struct {
	Name          string `toml:"name"`                      // unique name that the user has chosen
	Path          string `toml:"path,omitempty"`            // folder; with disk, relative to the top of that disk
	Disk          string `toml:"disk,omitempty"`            // UUID of the file system that contains the folder
	URL           string `toml:"url,omitempty"`             // address of a bucket or server; see ParseURL
	Region        string `toml:"region,omitempty"`          // bucket: region; default: ask the S3 service
	AccessKeyFile string `toml:"access_key_file,omitempty"` // bucket: file with the access key id; default AWS_ACCESS_KEY_ID, then ~/.aws/credentials
	SecretKeyFile string `toml:"secret_key_file,omitempty"` // bucket: file with the secret key; default AWS_SECRET_ACCESS_KEY, then ~/.aws/credentials
	StorageClass  string `toml:"storage_class,omitempty"`   // bucket: storage class of new objects; default: that of the S3 service
	CAFile        string `toml:"ca_file,omitempty"`         // bucket: PEM file with the only authorities to trust; default: those of the system
	IAM           bool   `toml:"iam,omitempty"`             // bucket: get access keys from this EC2 machine, container or pod

	Lock Lock `toml:"lock,omitzero"` // bucket: object lock

	// These fields never appear in a configuration file. They are used on a machine that is not set up.
	Keys     *AccessKeys `toml:"-" json:"-"` // bucket: used instead of the files
	ReadOnly bool        `toml:"-" json:"-"` // the backend refuses all changes
	AsOf     time.Time   `toml:"-" json:"-"` // versioned bucket: if not zero, it is read-only, and as it was then

	// InSubfolder means that the user has chosen the parent of Path. It is set only while a target is being chosen.
	InSubfolder bool `toml:"-" json:"-"`
}

// AccessKeys are the access key of a bucket and its secret.
type AccessKeys struct{ Access, Secret string }

// SameAddress reports whether t and other name the same folder, bucket or server.
func (t *Target) SameAddress(other Target) bool {
	return t.URL == other.URL && t.Disk == other.Disk && t.Path == other.Path
}

// The kinds of [Location].
const (
	KindFolder = "folder"
	KindS3     = "s3"
	KindSFTP   = "sftp"
	KindRclone = "rclone"
)

// Location is the parsed address of a target.
type Location struct {
	Kind     string
	Path     string // folder, sftp; rclone: REMOTE:PATH
	Endpoint string // s3: https://HOST[:PORT] or http://; sftp: HOST[:PORT]
	User     string // sftp: "" is the user of this process
	Bucket   string // s3
	Prefix   string // s3: "" or ends with "/"
}

// plainRemote matches an rclone address that starts with the name of a remote from rclone's configuration.
var plainRemote = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[\pL\pN_.+@][\pL\pN_.+@ -]*:`) })

// HasOptions reports whether l is an rclone address that contains anything besides a remote name and a path. Such an
// address can start any program and read any file, as in rclone::sftp,ssh=PROGRAM:PATH.
func (l Location) HasOptions() bool {
	return l.Kind == KindRclone && !plainRemote().MatchString(l.Path)
}

// remoteName matches an rclone address up to its options or path.
var remoteName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^:?[\pL\pN_.+@ -]*`) })

// Remote returns the name of an rclone remote without its options, such as "nas" or ":sftp".
func (l Location) Remote() string { return remoteName().FindString(l.Path) }

// HideOptions returns a target's path or URL for display, omitting rclone options because they may contain a
// password. The result is therefore not necessarily unique.
func HideOptions(address string) string {
	at, err := ParseURL(address)
	if err != nil || !at.HasOptions() {
		return address
	}
	return "rclone:" + at.Remote() + " (options hidden)"
}

// Location parses the address of t.
func (t *Target) Location() (Location, error) {
	if t.URL == "" {
		return Location{Kind: KindFolder, Path: t.Path}, nil
	}
	return ParseURL(t.URL)
}

// Dir returns the folder of t, or "" if t is not a folder or its disk is not mounted.
func (t *Target) Dir() string {
	if t.URL != "" || t.Disk == "" {
		return t.Path
	}
	d, err := disk.Find(t.Disk)
	if err != nil {
		return ""
	}
	return filepath.Join(d.Path, t.Path)
}

// ParseURL parses the address of a bucket or server:
//
//	https://HOST[:PORT]/BUCKET[/PREFIX]   a bucket; s3:// means the same, http:// is not encrypted
//	sftp://[USER@]HOST[:PORT]/PATH
//	rclone:REMOTE:PATH
//
// An error never repeats the address, because it may contain a password.
func ParseURL(address string) (Location, error) {
	if remote, ok := strings.CutPrefix(address, "rclone:"); ok {
		if !strings.Contains(remote, ":") {
			return Location{}, errors.New("an rclone address is rclone:REMOTE:PATH")
		}
		return Location{Kind: KindRclone, Path: remote}, nil
	}

	u, err := url.Parse(address)
	if err != nil || u.Host == "" || u.RawQuery != "" || u.Fragment != "" {
		return Location{}, errors.New("not an address such as https://HOST/BUCKET or sftp://HOST/PATH")
	}
	_, hasPassword := u.User.Password()
	strayUser := u.User != nil && u.Scheme != "sftp"
	if hasPassword || strayUser {
		return Location{}, errors.New("the address contains a user or a password; keep those in files of their own")
	}

	switch u.Scheme {
	case "sftp":
		return Location{Kind: KindSFTP, Endpoint: u.Host, User: u.User.Username(), Path: u.Path}, nil
	case "s3":
		u.Scheme = "https"
	case "https", "http":
	default:
		return Location{}, fmt.Errorf("%s:// is not supported: use https://, sftp:// or an rclone: address", u.Scheme)
	}

	bucket, prefix, _ := strings.Cut(strings.Trim(u.Path, "/"), "/")
	if bucket == "" {
		return Location{}, errors.New("the address has no bucket in its path: use https://HOST/BUCKET, not https://BUCKET.HOST")
	}
	if prefix != "" {
		prefix += "/"
	}
	return Location{Kind: KindS3, Endpoint: u.Scheme + "://" + u.Host, Bucket: bucket, Prefix: prefix}, nil
}

// Lock configures object lock, which protects backups from deletion.
type Lock struct {
	Mode string `toml:"mode,omitempty"` // "governance" or "compliance"; default: no lock
	Days int    `toml:"days,omitempty"` // number of days from each write; the service extends the lock of needed objects
}

// Limit is a bandwidth limit that applies between two times of day.
type Limit struct {
	From     Clock `toml:"from,omitempty"`     // default "00:00"
	To       Clock `toml:"to,omitempty"`       // default "24:00"; if it is earlier than From, it is on the next day
	Upload   Rate  `toml:"upload,omitempty"`   // 0: no limit
	Download Rate  `toml:"download,omitempty"` // 0: no limit
}

// complete validates the target, expands its paths and records errors in d. Field names in errors get the given prefix,
// such as "target[1].". The map tracks the targets seen so far, to detect duplicates.
func (t *Target) complete(d *document, at string, names map[string]bool) {
	d.checkUniqueName(at+"name", t.Name, fileNameSyntax, names)

	kind := KindFolder
	switch {
	case (t.Path == "") == (t.URL == ""):
		d.fail(at+"path", "a target needs either a path or a url")
	case t.URL != "":
		location, err := ParseURL(t.URL)
		if err != nil {
			d.fail(at+"url", "%w", err)
		}
		kind = location.Kind
	case t.Disk == "":
		d.expandPath(at+"path", &t.Path)
	case !filepath.IsLocal(t.Path):
		d.fail(at+"path", "%q must be relative to the top of the disk", t.Path)
	}

	if t.Disk != "" && t.Path == "" {
		d.fail(at+"disk", "a disk needs a path")
	}
	if t.Lock.Mode != "" && kind != KindS3 {
		d.fail(at+"lock.mode", "only buckets support object lock")
	}
	if (t.AccessKeyFile == "") != (t.SecretKeyFile == "") {
		d.fail(at+"access_key_file", "access_key_file and secret_key_file must be set together")
	}

	d.expandPath(at+"access_key_file", &t.AccessKeyFile)
	d.expandPath(at+"secret_key_file", &t.SecretKeyFile)
	d.expandPath(at+"ca_file", &t.CAFile)
	t.Lock.complete(d, at+"lock.")
}

func (l *Lock) complete(d *document, at string) {
	if l.Mode != "" {
		d.checkOneOf(at+"mode", l.Mode, "governance", "compliance")
	}
	if (l.Mode == "") != (l.Days == 0) || l.Days < 0 || l.Days > 36500 {
		d.fail(at+"days", "%d days: a lock needs a mode and 1 to 36500 days", l.Days)
	}
}
