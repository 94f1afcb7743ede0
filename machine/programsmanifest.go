package machine

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"

	"go.uber.org/zap"

	"coffer"
	"coffer/internal/durable"
	"coffer/keyring"
	"coffer/seal"
)

const (
	// programsManifestFile is next to the restore programs, and contains a sealed [programsManifest].
	programsManifestFile = ".programs"

	maxManifestSize = 1 << 20
	maxProgramSize  = 256 << 20
)

// programsManifest is an authenticated manifest of a disk's restore programs and the release that installed them. The
// version in readmeFile is not enough, because whoever tampers with the programs can raise it too.
type programsManifest struct {
	Release string            `json:"release"`
	Files   map[string]string `json:"files"` // SHA-256 in hex, by relative path
}

// install copies this release's restore programs from the installation directory to the target's folder, using
// [updatePrograms]. If the machine has a backup key, install also writes a manifest of the programs, authenticated
// with the newest key. It refuses to modify a target in a newer format.
func (p RestorePrograms) install(from, to string) (changed bool, err error) {
	// Ignore other errors, because someone who has changed the programs can cause them.
	inFile, err := keyring.LoadTarget(context.Background(), p.target.backend)
	if errors.Is(err, keyring.ErrVersion) {
		return false, err
	}

	keys := p.target.Machine.Ring.State().All()
	if len(keys) == 0 {
		return copyPrograms(from, to)
	}

	// After a recovery, the disk's ID is not in the local state until the first backup. Using the disk's own copy is
	// safe, since forging the ID does not allow forging the manifest.
	id := cmp.Or(p.target.State().ID, inFile)
	return updatePrograms(from, to, coffer.Build(), keys[0].Repository(id), p.target.Machine.Log)
}

// isAuthentic reports whether the restore programs in dir exactly match the manifest stored with them. The manifest must
// be sealed with the newest backup key.
func (p RestorePrograms) isAuthentic(dir string) bool {
	keys := p.target.Machine.Ring.State().All()
	if len(keys) == 0 {
		return false
	}
	inFile, _ := keyring.LoadTarget(context.Background(), p.target.backend) // a missing or forged id opens no manifest
	manifest := readProgramsManifest(dir, keys[0].Repository(cmp.Or(p.target.State().ID, inFile)))
	return len(manifest.Files) > 0 && manifest.matches(dir)
}

// updatePrograms copies the restore programs like [copyPrograms], and writes an authenticated manifest ([programsManifest])
// next to them. To avoid a downgrade, it does nothing if the destination already has authentic programs from a later
// release.
func updatePrograms(from, to, release string, keys *seal.Keys, log *zap.Logger) (changed bool, err error) {
	found := readProgramsManifest(to, keys)
	if slices.Compare(releaseOrder(found.Release), releaseOrder(release)) > 0 && found.matches(to) {
		return false, nil
	}

	changed, err = copyPrograms(from, to)
	if err != nil {
		return changed, err
	}

	own := programsManifest{Release: release, Files: make(map[string]string)}
	for _, name := range append(programsIn(from), readmeFile) {
		own.Files[name] = programHash(filepath.Join(from, name))
	}
	if own.Release == found.Release && maps.Equal(own.Files, found.Files) {
		return changed, nil
	}

	// The programs are usable without the manifest, for example on a read-only disk.
	if err := own.write(to, keys); err != nil {
		log.Warn("an older coffer may replace the restore programs", zap.Error(err))
	}
	return changed, nil
}

// readProgramsManifest returns the manifest in dir, or an empty one if it cannot be authenticated with keys.
func readProgramsManifest(dir string, keys *seal.Keys) (manifest programsManifest) {
	plain, err := keys.Open(programsManifestFile, readRegular(filepath.Join(dir, programsManifestFile), maxManifestSize))
	if err != nil || json.Unmarshal(plain, &manifest) != nil {
		return programsManifest{}
	}
	return manifest
}

func (m programsManifest) write(dir string, keys *seal.Keys) error {
	plain, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dir, programsManifestFile), keys.Seal(programsManifestFile, plain), 0o600)
}

// matches reports whether dir matches the manifest m: every listed file has the recorded hash, and dir contains no
// unlisted restore program.
func (m programsManifest) matches(dir string) bool {
	// On another machine, a symlink may lead to other programs.
	if info, err := os.Lstat(filepath.Join(dir, programsFolder)); err == nil && !info.IsDir() {
		return false
	}

	for name, hash := range m.Files {
		if programHash(filepath.Join(dir, name)) != hash {
			return false
		}
	}
	return !slices.ContainsFunc(programsIn(dir), func(name string) bool { return m.Files[name] == "" })
}

// programHash returns the SHA-256 of a file, in hex. A file that is missing, too large or not regular counts as empty.
func programHash(file string) string {
	return fmt.Sprintf("%x", sha256.Sum256(readRegular(file, maxProgramSize)))
}

// readRegular returns the content of a regular file of at most limit bytes, and otherwise nil.
func readRegular(file string, limit int64) []byte {
	info, err := os.Lstat(file)
	if err != nil || !info.Mode().IsRegular() || info.Size() > limit {
		return nil
	}
	content, err := os.ReadFile(file)
	if err != nil {
		return nil
	}
	return content
}

var releasePattern = regexp.MustCompile(`^(\d+)\.(\d+)\.(\d+)(?:[-+~]rc\.(\d+))?(?:\+(\d+))?`)

// releaseOrder converts a [coffer.Build] string to a sort key for [slices.Compare]: major, minor, patch, release
// candidate and commit time. An unversioned build yields nil, which sorts before every release.
func releaseOrder(release string) (order []int) {
	match := releasePattern.FindStringSubmatch(release)
	if match == nil {
		return nil
	}

	// A missing commit time counts as zero.
	match[5] = "0" + match[5]
	for _, digits := range match[1:] {
		n, err := strconv.Atoi(digits)
		if err != nil {
			// A final release has no candidate number and sorts after all of its candidates.
			n = math.MaxInt
		}
		order = append(order, n)
	}
	return order
}
