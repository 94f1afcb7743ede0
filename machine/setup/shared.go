package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
)

// People who share a disk, server or bucket never share a target. The first one gets the usual address, and the others
// get the folders coffer-2, coffer-3 and so on. Since each folder is a complete target with its own card and restore
// programs, only the code that chooses or finds a target has to know about sharing.

// targetFolderPattern matches the names that coffer gives to the folders of targets.
var targetFolderPattern = regexp.MustCompile(`^` + targetFolder + `(-[0-9]+)?$`)

// maxRemoteFolders bounds the work that anyone who can write to a bucket or server can cause.
const maxRemoteFolders = 1000

// storageRoot returns the top directory of t's storage, where other users' backup folders (coffer-2, coffer-3, ...) would be.
// That is the parent of t.Path if t is known to be a subfolder. Otherwise it is t.Path itself, which may be a mount
// point. The result is relative if t.Path is.
func storageRoot(t config.Target) string {
	if t.InSubfolder || (t.Disk != "" && t.Path == targetFolder) {
		return filepath.Dir(t.Path)
	}
	return t.Path
}

// inFolder returns a copy of t that points to the named folder on the same disk, server or bucket.
func inFolder(t config.Target, folder string) config.Target {
	switch {
	case t.URL == "":
		t.Path = filepath.Join(storageRoot(t), folder)
	case strings.HasSuffix(t.URL, "/"), strings.HasSuffix(t.URL, ":"):
		t.URL += folder
	default:
		t.URL += "/" + folder
	}
	t.InSubfolder = false
	return t
}

// FindAt searches t's disk, server or bucket, and returns a target for each folder that may hold backups. If the
// search fails or finds nothing, it returns only t. The target t must come from [NewTarget]. The file argument is the
// path of the settings file, which need not exist. If asOf is not zero, a versioned bucket is searched as it was then.
func FindAt(ctx context.Context, file string, t config.Target, asOf time.Time) ([]config.Target, error) {
	const create = false
	return findAt(ctx, file, t, create, asOf)
}

// findAt implements [FindAt]. If create is true, it first creates the folder on a server if that is missing.
func findAt(
	ctx context.Context, file string, t config.Target, create bool, asOf time.Time,
) (all []config.Target, err error) {
	var folders []string
	if t.URL == "" {
		top := inFolder(t, ".")
		folders, err = open.Guarded(ctx, open.NewGuard(top.Dir()), func() ([]string, error) {
			return foldersWithBackups(top.Dir()), nil
		})
	} else {
		all = append(all, t)
		folders, err = remoteFolders(ctx, file, t, create, asOf)
	}

	for _, folder := range folders {
		if found := inFolder(t, folder); found.SameAddress(t) {
			all = slices.Insert(all, 0, found)
		} else {
			all = append(all, found)
		}
	}
	if len(all) == 0 {
		t.InSubfolder = false
		all = append(all, t)
	}
	return all, err
}

// foldersWithBackups searches a directory for folders that hold backups, and returns their relative paths. It checks
// the directory itself and its direct subfolders. One level further down, where a user may have put a copy, it checks
// only folders named coffer or coffer-N. An unreadable direct subfolder with such a name is assumed to hold backups.
func foldersWithBackups(top string) (found []string) {
	if top == "" {
		return nil
	}

	candidates := []string{"."}
	for _, name := range subfolders(top) {
		candidates = append(candidates, name)
		for _, inner := range subfolders(filepath.Join(top, name)) {
			if targetFolderPattern.MatchString(inner) {
				candidates = append(candidates, filepath.Join(name, inner))
			}
		}
	}

	for _, name := range candidates {
		dir := filepath.Join(top, name)
		if machine.HasBackups(dir) || (targetFolderPattern.MatchString(name) && isUnreadable(dir)) {
			found = append(found, name)
		}
	}
	return found
}

// subfolders returns the names of the folders in dir, except hidden ones such as the trash.
func subfolders(dir string) (names []string) {
	entries, _ := os.ReadDir(dir) // most disks have unreadable folders, such as lost+found
	for _, e := range entries {
		isVisibleFolder := e.IsDir() && !strings.HasPrefix(e.Name(), ".")
		if isVisibleFolder || targetFolderPattern.MatchString(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names
}

func isUnreadable(dir string) bool { return errors.Is(checkReadable(dir), fs.ErrPermission) }

// remoteFolders lists the numbered target folders (coffer-2, coffer-3 and so on) in a bucket or on a server.
func remoteFolders(
	ctx context.Context, file string, t config.Target, create bool, asOf time.Time,
) (folders []string, err error) {
	if t, err = WithAbsPaths(file, t); err != nil {
		return nil, err
	}
	c, err := open.FromConfig(t, nil)
	if err != nil {
		return nil, err
	}
	c.Create = create
	c.ReadOnly = !create
	b, err := open.Connect(ctx, c)
	if err != nil {
		return nil, err
	}
	defer b.Close()

	// If the bucket does not say whether it has versions, the recovery reports that.
	list := b.List
	if t, _ = AsOf(ctx, t, asOf); !t.AsOf.IsZero() {
		bucket, err := machine.Bucket(t)
		if err != nil {
			return nil, err
		}
		list = bucket.AsOf(t.AsOf, []string{targetFolder + "-"}, func(string) bool { return false }).List
	}

	// Each round reads one name, and then skips the rest of its folder.
	errFound := errors.New("found an object")
	last := ""
	for range maxRemoteFolders {
		err := list(ctx, targetFolder+"-", last, func(o upstream.Info) error {
			last = o.Name
			return errFound
		})
		if !errors.Is(err, errFound) {
			return folders, err
		}

		folder, _, _ := strings.Cut(last, "/")
		if targetFolderPattern.MatchString(folder) && !slices.Contains(folders, folder) {
			folders = append(folders, folder)
		}
		last = max(last, folder+"/~")
	}
	return folders, nil
}

// WithAbsPaths returns t with the paths of its access key files made absolute, using the settings file's directory as
// the base.
func WithAbsPaths(file string, t config.Target) (config.Target, error) {
	resolved, err := (&config.Settings{Targets: []config.Target{t}}).Completed(filepath.Dir(file))
	if err != nil {
		return t, err
	}
	return resolved.Targets[0], nil
}

// OwnTarget picks the user's backup folder on storage that other people may share. It prefers an existing folder that
// one of the keys opens. Its second choice is t, which must come from [NewTarget]. If t holds someone else's backups,
// it picks the first free numbered folder, such as coffer-2, and returns true.
func OwnTarget(
	ctx context.Context, file string, t config.Target, keys ...seal.Key,
) (own config.Target, shared bool, err error) {
	// An address with stray text is usable only if it has the user's backups already.
	strayErr := config.CheckNewAddress(t.URL)
	create := strayErr == nil
	all, err := findAt(ctx, file, t, create, time.Time{})
	if err != nil {
		return own, false, fmt.Errorf("%s: %w", t.Name, cmp.Or(strayErr, err))
	}

	for _, found := range all {
		resolved, err := WithAbsPaths(file, found)
		if err != nil {
			return own, false, err
		}
		_, err = ReadPublic(ctx, resolved, keys...)
		if err == nil {
			return found, false, nil
		}

		// Any other failure of t occurs again, and is reported, when the target is created.
		ofOtherUser := errors.Is(err, fs.ErrPermission) && targetFolderPattern.MatchString(filepath.Base(found.Path))
		shared = shared || (found.SameAddress(t) && (errors.Is(err, seal.ErrKey) || ofOtherUser))
	}
	if strayErr != nil {
		return own, false, fmt.Errorf("%s: %w", t.Name, strayErr)
	}
	if !shared {
		t.InSubfolder = false
		return t, false, ctx.Err()
	}

	for n := 2; ; n++ {
		own = inFolder(t, fmt.Sprintf("%s-%d", targetFolder, n))
		exists := slices.ContainsFunc(all, own.SameAddress) || (own.URL == "" && disk.Exists(own.Dir()))
		if !exists {
			return own, true, ctx.Err()
		}
	}
}

// KeepFolderName preserves the backup folder's name, such as coffer-2, when moving from an old target to t. The name is
// printed on recovery sheets, so it must not depend on who moves to a shared disk first.
//
// The target t must come from [NewTarget]. It is returned unchanged if the user chose an exact folder.
func KeepFolderName(old, t config.Target) config.Target {
	if name := filepath.Base(old.Path); t.InSubfolder && targetFolderPattern.MatchString(name) {
		t.Path = filepath.Join(storageRoot(t), name)
	}
	return t
}

// SharesCard reports whether t exposes this machine's recovery card on a disk shared with other backups. The card is
// the secret code needed to recover with a password.
func SharesCard(t *machine.Target) bool {
	m := t.Machine
	storesCard := m.Ring.Profile().Has(keyring.MethodPassword) && t.MayHoldCard()
	return storesCard && SharesDisk(t)
}

// SharesDisk reports whether the disk or directory that contains t also holds another backup folder. It returns false
// for buckets and servers.
func SharesDisk(t *machine.Target) bool {
	top := t.Dir()
	if targetFolderPattern.MatchString(filepath.Base(top)) {
		top = filepath.Dir(top)
	}
	return len(foldersWithBackups(top)) > 1
}

// SameStorage reports whether two results of [FindAt] or [FindOnDisks] are folders of one disk, server or bucket.
func SameStorage(a, b config.Target) bool {
	at, _ := a.Location()
	other, _ := b.Location()
	return a.Name == b.Name && a.Disk == b.Disk && at.Kind == other.Kind && at.Endpoint == other.Endpoint
}
