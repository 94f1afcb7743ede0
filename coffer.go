// Package coffer is the root of a backup system that encrypts everything before it leaves the machine. It
// has three parts: a service that backs up folders when files change, an S3 endpoint that encrypts what
// other programs store, and a vault that protects the backup key with a password.
//
// Begin with docs/ARCHITECTURE.md. The formats are in seal/FORMAT.md (one encrypted object),
// backup/FORMAT.md (the repository) and vault/PROTOCOL.md (the vault).
package coffer

import (
	_ "embed" // for ExampleSettings
	"runtime/debug"
)

// Address is the home page of the project, with the releases below it. It is empty until tools/home.sh sets it. Sheets,
// disks and packages take it from here.
const Address = ""

// ExampleSettings is a settings file that explains every setting. The manual page coffer.toml(5) has the same text.
//
//go:embed configs/coffer.toml
var ExampleSettings string

// packaging/build.sh sets these variables.
var version, commitTime string

// Build returns [Version]. In a package, it adds the Unix time of the commit, as in 1.0.0-rc.1+1798370000, because many
// commits have the same version.
func Build() string {
	if commitTime == "" {
		return Version()
	}
	return Version() + "+" + commitTime
}

// Version returns the version that the build has set, or otherwise the revision of the source, or "devel".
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
