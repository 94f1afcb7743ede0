// Package coffer holds the version and other project-wide metadata of coffer, a backup system that encrypts
// everything before it leaves the machine. The system has three parts: a service that backs up folders as files
// change, an S3 gateway that encrypts what S3 clients store, and a vault that protects the backup key with a
// password.
//
// The formats are specified in seal/FORMAT.md (encrypted objects), backup/FORMAT.md (the repository) and
// vault/PROTOCOL.md (the vault).
package coffer

import (
	_ "embed" // for ExampleSettings
	"runtime/debug"
)

// Address is the URL of the project's home page, under which releases are published. It is used on recovery sheets,
// on backup disks and in packages, and is empty until tools/home.sh sets it.
const Address = ""

// ExampleSettings is a configuration file that documents every setting. The manual page coffer.toml(5) has the same
// text.
//
//go:embed configs/coffer.toml
var ExampleSettings string

// Set at build time by packaging/build.sh.
var version, commitTime string

// Build returns [Version], followed in packaged builds by the Unix time of the commit (as in 1.0.0-rc.1+1798370000)
// to distinguish commits that share a version.
func Build() string {
	if commitTime == "" {
		return Version()
	}
	return Version() + "+" + commitTime
}

// Version returns the version set at build time, falling back to the VCS revision and then to "devel".
func Version() string {
	if version != "" {
		return version
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "devel"
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && len(s.Value) >= 12 {
			return "devel-" + s.Value[:12]
		}
	}
	return "devel"
}
