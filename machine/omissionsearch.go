package machine

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"go.uber.org/zap"

	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/safepath"
	"coffer/internal/subpath"
)

// Most symlinks to other directories are made by programs, and lead to software or caches. These lists only decide
// whether the user is asked about a link, never what is backed up.
var (
	// softwareNames are directories that programs manage, wherever they are.
	softwareNames = []string{
		".cache", ".steam", ".venv", ".wine", "AppData", "dosdevices", "drive_c", "node_modules", "site-packages",
		"steamapps", "venv", ".asdf", ".cargo", ".conda", ".direnv", ".gradle", ".icons", ".npm", ".nvm", ".pyenv",
		".rustup", ".sdkman", ".terraform", ".themes", ".tox", ".virtualenvs", "Steam", "Trash", "flatpak", "overlay",
		"overlay2", "pipx", "pnpm", "virtualenvs",
	}

	// systemDirs belong to the operating system and its package managers, except for dataDirs.
	systemDirs = []string{
		"/bin", "/boot", "/dev", "/etc", "/gnu", "/lib", "/lib64", "/nix", "/proc", "/run", "/sbin", "/snap", "/sys",
		"/usr", "/var/cache", "/var/lib/containerd", "/var/lib/containers", "/var/lib/docker", "/var/lib/flatpak",
		"/var/lib/snapd", "/var/log", "/var/tmp", "/Applications", "/Library", "/System",
	}
	dataDirs = []string{"/run/media", "/usr/home", "/var/lib/containers/storage/volumes", "/var/lib/docker/volumes"}

	// programDirs may hold user data, but a link to them was most likely made by a program if it is in a hidden directory
	// or leads to a single file.
	programDirs = []string{"/opt", "/tmp"}
)

// maxLinkedFolders limits the open questions per folder. Later backups find the remaining links.
const maxLinkedFolders = 20

// omissionsMu keeps concurrent backups to several targets from overwriting each other's findings.
var omissionsMu sync.Mutex

// omissionSearch finds the omissions of one backup.
type omissionSearch struct {
	machine *Machine
	folder  config.Folder
	shares  []disk.Share // when the backup started

	mu    sync.Mutex
	links map[string]bool // symlinks that may lead out of the folder
}

func (m *Machine) searchOmissions(f config.Folder) *omissionSearch {
	return &omissionSearch{machine: m, folder: f, shares: disk.Shares(), links: make(map[string]bool)}
}

// recordSymlink records a symlink found during a backup if it may point to user data outside the backed-up folder. To
// keep the scan fast, it looks only at the two paths, and leaves file system checks to [omissionSearch.result].
func (s *omissionSearch) recordSymlink(link, target string) {
	link = filepath.FromSlash(link)
	rel, _ := subpath.Rel(s.folder.Path, link)
	inHiddenDir := strings.Contains("/"+strings.TrimSuffix(rel, filepath.Base(link)), "/.")
	if !filepath.IsAbs(target) {
		target = filepath.Join(filepath.Dir(link), target)
	}
	staysInside := s.folder.Path != "/" && subpath.Contains(s.folder.Path, target)
	madeByProgram := inHiddenDir && entersProgramDir(link, target)
	if madeByProgram || staysInside || s.isSoftware(link) {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.links[link] = true
}

// entersProgramDir reports whether a link from outside leads into one of the [programDirs].
func entersProgramDir(link, target string) bool {
	return slices.ContainsFunc(programDirs, func(dir string) bool { return subpath.Contains(dir, target) && !subpath.Contains(dir, link) })
}

// isSoftware reports whether path belongs to the system or is managed by a program.
func (s *omissionSearch) isSoftware(path string) bool { return isSoftwareIn(s.folder, path) }

// isSoftwareIn is like [omissionSearch.isSoftware] for a path that the backup of folder has come across.
func isSoftwareIn(folder config.Folder, path string) bool {
	contains := func(dir string) bool { return subpath.Within(dir, path) }
	if slices.ContainsFunc(systemDirs, contains) && !slices.ContainsFunc(dataDirs, contains) {
		return true
	}

	// The directories that path shares with the folder do not count, because the user has chosen those.
	if rel, err := filepath.Rel(folder.Path, path); err == nil {
		path = rel
	}
	names := strings.Split(filepath.ToSlash(path), "/")
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(softwareNames, name) })
}

// record saves the list of data that the backup omitted, so that the status can show it. Errors are only logged,
// because a full or failing state directory must not fail the backup.
//
// It returns the paths in the snapshot that should lead to that data. Files in the cloud are not among them, because they
// survive the loss of this machine.
func (s *omissionSearch) record(inCloud int64) (names []string) {
	omissionsMu.Lock()
	defer omissionsMu.Unlock()

	m := s.machine
	earlier := m.readOmissions(s.folder)
	found := s.result(earlier, inCloud)
	if !slices.Equal(found, earlier) {
		if err := m.omissionsFile(s.folder).Write(found); err != nil {
			m.Log.Warn("could not record what is missing from this backup", zap.Error(err))
		}
	}

	for _, o := range found {
		if name, inside := snapshotPath(s.folder, o.Path); inside && o.Kind != CloudOnly {
			names = append(names, name)
		}
	}
	return names
}

// result lists the data that the backup omitted, except what the user has already dealt with. It also rechecks the
// omissions from earlier backups. This scan may have missed them if it was partial, a disk was unplugged or an
// encrypted folder was locked.
func (s *omissionSearch) result(earlier []Omission, inCloud int64) []Omission {
	all := s.encryptedFolders(earlier)
	if inCloud > 0 {
		all = append(all, Omission{Kind: CloudOnly, Path: s.folder.Path, Files: inCloud})
	}
	all = slices.DeleteFunc(all, func(o Omission) bool { return s.machine.isResolved(s.folder, o) })
	return append(all, s.linkedFolders(earlier)...)
}

// encryptedFolders returns an [Omission] for each encrypted file system, such as gocryptfs, mounted inside the
// backed-up folder. One that was found earlier stays listed while it is unmounted, until its encrypted data is known to
// be gone.
func (s *omissionSearch) encryptedFolders(earlier []Omission) (all []Omission) {
	for _, path := range (config.Shares{}).Below(s.folder.Path) {
		if mount, _ := config.ShareOf(path); mount.Encrypted() {
			all = append(all, Omission{Kind: EncryptedFolder, Path: path, DataDir: mount.Ciphertext()})
		}
	}

	for _, o := range earlier {
		unlocked := slices.ContainsFunc(all, func(now Omission) bool { return now.Path == o.Path })
		if o.Kind == EncryptedFolder && !unlocked && !isGone(o.DataDir) {
			all = append(all, o)
		}
	}
	return all
}

// isGone reports whether dir is known not to exist. It returns false for an empty path and for a path on a network
// share, which it does not access.
func isGone(dir string) bool {
	if dir == "" || config.OnShare(dir) {
		return false
	}
	_, err := os.Stat(dir)
	return errors.Is(err, fs.ErrNotExist)
}

// linkedFolders returns an omission for each symlink to user data that is neither backed up nor deliberately omitted.
func (s *omissionSearch) linkedFolders(earlier []Omission) (all []Omission) {
	s.mu.Lock()
	defer s.mu.Unlock()

	known := make(map[string]string)
	for _, o := range earlier {
		if o.Kind == LinkedFolder {
			known[o.Path] = o.DataDir
			s.links[o.Path] = true
		}
	}

	for _, link := range slices.Sorted(maps.Keys(s.links)) {
		data, isFile := s.destination(link, known[link])
		o := Omission{Kind: LinkedFolder, Path: link, DataDir: data, FolderToAdd: data}
		if data == "" || (isFile && s.isOrdinaryFileLink(link, data)) || !s.holdsUserData(data) || s.machine.isResolved(s.folder, o) {
			continue
		}

		if !isFile {
			o.FolderToAdd = s.folderToAdd(o)
		}
		all = append(all, o)
		if len(all) == maxLinkedFolders {
			break
		}
	}
	return all
}

// isOrdinaryFileLink reports whether the paths alone show that a link to a file needs no decision.
func (s *omissionSearch) isOrdinaryFileLink(link, file string) bool {
	// A whole machine has thousands of links within one tree, such as /home, and checking each against the settings and the
	// mounts is slow. As in any other folder, their files are backed up, excluded on purpose or on a share with its own question.
	top, _, _ := strings.Cut(strings.TrimPrefix(link, "/"), "/")
	staysInTree := s.folder.Path == "/" && subpath.Contains("/"+top, file)
	return staysInTree || filepath.Base(filepath.Dir(file)) == "bin" || entersProgramDir(link, file)
}

// folderToAdd returns the path that the user should add to the backups to include the symlinked directory o. This is
// normally the link itself, so that files keep their paths from older snapshots. It is the real location in two cases:
// the link leads into an encrypted mount, or root refuses to follow it because another user could have planted it.
func (s *omissionSearch) folderToAdd(o Omission) string {
	share, _ := config.ShareIn(s.shares, o.Path)
	if share.Encrypted() {
		return o.DataDir
	}
	if share.Path != "" {
		return o.Path // resolving it may hang
	}

	_, err := safepath.Resolve(o.Path)
	if _, refused := errors.AsType[*safepath.LinkError](err); refused {
		return o.DataDir
	}
	return o.Path
}

// destination returns the directory or regular file that stores the data behind a symlink, or "" if it leads to neither.
// For a dangling link, it returns lastKnown.
func (s *omissionSearch) destination(link, lastKnown string) (data string, isFile bool) {
	if _, err := os.Readlink(link); err != nil {
		return "", false
	}

	// Another share may hang, so the name has to tell whether this is a file.
	own, _ := config.ShareIn(s.shares, filepath.Dir(link))
	share, data := config.ShareIn(s.shares, link)
	switch {
	case share.Path == "" || share == own:
	case share.Ciphertext() != "":
		return share.Ciphertext(), false
	default:
		return data, filepath.Ext(data) != ""
	}

	info, err := os.Stat(link)
	if err == nil {
		data, err = filepath.EvalSymlinks(link)
	}
	switch {
	case err != nil:
		return lastKnown, false
	case info.IsDir() || info.Mode().IsRegular():
		return data, !info.IsDir()
	}
	return "", false
}

// holdsUserData reports whether dir, the destination of a symlink, may contain data that the user wants backed up.
// Parents of the source folder and coffer's own directories do not count.
func (s *omissionSearch) holdsUserData(dir string) bool {
	isOwn := slices.ContainsFunc(s.machine.Settings.OwnDirs(), func(own string) bool { return subpath.Contains(own, dir) })
	return !isOwn && !subpath.Contains(dir, s.folder.Path) && !s.isSoftware(dir)
}
