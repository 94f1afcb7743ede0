// Package coffer holds the version and other project-wide metadata of coffer, a backup system that encrypts
// everything before it leaves the machine. The system has three parts: a service that backs up folders as files
// change, an S3 gateway that encrypts what S3 clients store, and a vault that protects the backup key with a
// password.
//
// The formats are specified in seal/FORMAT.md (encrypted objects), backup/FORMAT.md (the repository) and
// vault/PROTOCOL.md (the vault).
package coffer

import (
	"cmp"
	_ "embed" // for ExampleSettings and release
	"runtime/debug"
	"strconv"
	"strings"
	"time"
)

// Address is the URL of the project's home page, under which releases are published. It is used on recovery sheets,
// on backup disks and in packages, and is empty until tools/home.sh sets it.
const Address = ""

// ExampleSettings is a configuration file that documents every setting. The manual page coffer.toml(5) has the same
// text.
//
//go:embed configs/coffer.toml
var ExampleSettings string

// release is the version of the latest release in this source tree.
//
//go:embed packaging/VERSION
var release string

// Set at build time by packaging/build.sh.
var version, commitTime string

// Version returns the version of the release, such as 1.0.0-rc.1.
func Version() string {
	return cmp.Or(version, strings.TrimSpace(release))
}

// Build returns [Version], followed by the Unix time of the commit (as in 1.0.0-rc.1+1798370000) if that is known, to
// distinguish commits that share a version.
func Build() string {
	if stamp := cmp.Or(commitTime, recordedCommitTime()); stamp != "" {
		return Version() + "+" + stamp
	}
	return Version()
}

// recordedCommitTime returns the Unix time of the commit that the go command has recorded, or "".
func recordedCommitTime() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	for _, s := range info.Settings {
		if at, err := time.Parse(time.RFC3339, s.Value); s.Key == "vcs.time" && err == nil {
			return strconv.FormatInt(at.Unix(), 10)
		}
	}
	return ""
}
