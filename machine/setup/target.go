package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/udisks"
	"coffer/machine"
	"coffer/upstream/open"
)

// targetFolder is the name of the folder that coffer creates for backups on a disk, or next to other files.
const targetFolder = "coffer"

// ErrNoFolder is returned for a folder that does not exist. It is not created automatically, because a typo could put
// the backups on the internal disk instead of the external one.
var ErrNoFolder = errors.New("there is no")

// noFolderError returns an error that wraps [ErrNoFolder] and carries a hint. If a folder with a name similar to path
// exists, the hint suggests that folder.
func noFolderError(path string) error {
	hint := "Plug the disk in, or create the folder first."
	if near := similarPath(path); near != "" {
		hint = "Did you mean " + near + "?"
	}
	return errhint.With(fmt.Errorf("%w %s", ErrNoFolder, path), hint)
}

// NewTarget returns the target configuration for a user-supplied address, which is an existing folder or disk or a
// URL accepted by [config.ParseURL].
func NewTarget(address string) (config.Target, error) {
	if strings.Contains(address, "://") || strings.HasPrefix(address, "rclone:") {
		at, err := config.ParseURL(address)
		if err != nil {
			return config.Target{}, err
		}
		name := filepath.Base(strings.TrimSuffix(at.Path, "/"))
		switch {
		case at.Kind == config.KindS3:
			if strings.ContainsFunc(at.Bucket, config.IsStray) {
				return config.Target{}, fmt.Errorf("%q is not the name of a bucket", at.Bucket)
			}
			name = at.Bucket
		case at.HasOptions():
			// The end of the address may include an option with a password.
			name = at.Remote()
		}
		return config.Target{Name: config.TargetName(name), URL: address}, nil
	}
	if !filepath.IsAbs(address) {
		return config.Target{}, errors.New("enter a folder or an address such as https://HOST/BUCKET or sftp://HOST/PATH")
	}

	path := filepath.Clean(address)
	guard := open.NewGuard(path)
	return open.Guarded(context.Background(), guard, func() (config.Target, error) { return folderTarget(path) })
}

// folderTarget returns the target configuration for the folder or disk at path.
func folderTarget(path string) (config.Target, error) {
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return config.Target{}, noFolderError(path)
	}
	if err != nil {
		return config.Target{}, err
	}

	name := filepath.Base(path)
	if targetFolderPattern.MatchString(name) {
		name = filepath.Base(filepath.Dir(path))
	}

	// New backups get their own folder at the top of a disk, and in a folder with other files.
	d, diskErr := disk.At(path)
	isTopOfDisk := diskErr == nil && path == d.Path
	inSubfolder := !machine.HasBackups(path) && (len(entries) > 0 || isTopOfDisk)
	if inSubfolder {
		path = filepath.Join(path, targetFolder)
	}

	t := config.Target{Name: config.TargetName(name), Path: path, InSubfolder: inSubfolder}

	// An external disk may be mounted elsewhere next time, so store its UUID and a path relative to its root.
	if diskErr == nil && d.External {
		t.Disk = d.UUID
		t.Path, err = filepath.Rel(d.Path, path)
		if err != nil {
			return t, err
		}
		if d.Path == filepath.Dir(path) || d.Path == path {
			t.Name = config.TargetName(d.Label)
		}
	}
	return t, nil
}

// similarPath returns an existing folder that the user may have meant with path, or "". Each name in the path may have up
// to two typing mistakes.
func similarPath(path string) string {
	dir, name := filepath.Split(path)
	dir = filepath.Clean(dir)
	// The typo may be in a parent directory.
	if !disk.Exists(dir) {
		// On Windows, even the root may be missing.
		if dir == filepath.Dir(dir) {
			return ""
		}
		dir = similarPath(dir)
		if dir == "" {
			return ""
		}
		if at := filepath.Join(dir, name); disk.Exists(at) {
			return at
		}
	}

	entries, _ := os.ReadDir(dir)

	// Try zero, one and two mistakes, so that the closest name wins. Case does not count.
	for n := range min(3, len(name)) {
		for _, e := range entries {
			if e.IsDir() && withinEditDistance([]rune(strings.ToLower(name)), []rune(strings.ToLower(e.Name())), n) {
				return filepath.Join(dir, e.Name())
			}
		}
	}
	return ""
}

// withinEditDistance reports whether a and b differ by at most n typos, where a typo is an insertion, deletion, substitution or
// transposition.
func withinEditDistance(a, b []rune, n int) bool {
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if len(a) == 0 || len(b) == 0 || n == 0 {
		return len(a)+len(b) <= n
	}

	if withinEditDistance(a[1:], b, n-1) || withinEditDistance(a, b[1:], n-1) || withinEditDistance(a[1:], b[1:], n-1) {
		return true
	}
	swapped := len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0]
	return swapped && withinEditDistance(a[2:], b[2:], n-1)
}

// Disks lists the external disks that coffer can write to, followed by the disks that are plugged in but not mounted.
// These have no path.
func Disks(ctx context.Context) ([]disk.Disk, error) {
	all, err := disk.List()
	all = slices.DeleteFunc(all, func(d disk.Disk) bool {
		return !d.External || d.ReadOnly || checkWritable(d.Path) != nil
	})
	unmounted, _ := udisks.Unmounted(ctx) // without udisks, coffer finds only mounted disks
	return append(all, unmounted...), err
}

// Mount mounts a disk returned by [Disks], unless it is already mounted.
func Mount(ctx context.Context, uuid string) (disk.Disk, error) {
	if d, err := disk.Find(uuid); !errors.Is(err, disk.ErrNotMounted) {
		return d, err
	}
	if err := udisks.Mount(ctx, uuid); err != nil {
		return disk.Disk{}, errhint.With(err, "To mount disks, coffer needs polkit and a local login. "+
			"Mount it yourself: sudo mount UUID="+human.ShellWord(uuid)+" /mnt")
	}
	return disk.Find(uuid)
}

// NewDiskTarget returns the target configuration for a disk returned by [Disks], mounting it if necessary.
func NewDiskTarget(ctx context.Context, uuid string) (config.Target, error) {
	d, err := Mount(ctx, uuid)
	if err != nil {
		return config.Target{}, err
	}
	t, err := NewTarget(d.Path)
	if err == nil && !disk.Exists(filepath.Join(d.Path, t.Path)) && checkWritable(d.Path) != nil {
		err = errhint.With(fmt.Errorf("only root may write to %s", d.Path),
			fmt.Sprintf("sudo chown %d %s", os.Getuid(), human.ShellWord(d.Path)))
	}
	return t, err
}

// UnreadableFolder is a folder on a disk that the current user cannot read, for example because it is owned by an account on
// the lost machine.
type UnreadableFolder struct {
	disk.Disk
	Folder string // the folder for backups; if the top of the disk is unreadable, it may not exist
}

// FindOnDisks returns the targets on external disks, and the unreadable folders that may contain more.
func FindOnDisks() (found []config.Target, unreadable []UnreadableFolder, err error) {
	disks, err := disk.List()
	for _, d := range disks {
		// A desktop mounts the disks of another user in a folder that only that user may enter.
		if !d.External || !disk.Exists(d.Path) {
			continue
		}

		folders := foldersWithBackups(d.Path)
		if len(folders) == 0 {
			// The top of the disk may be unreadable.
			folders = []string{targetFolder}
		}
		for _, name := range folders {
			switch folder := filepath.Join(d.Path, name); {
			case isUnreadable(folder):
				unreadable = append(unreadable, UnreadableFolder{Disk: d, Folder: folder})
			case machine.HasBackups(folder):
				found = append(found, config.Target{Name: config.TargetName(d.Label), Disk: d.UUID, Path: name})
			}
		}
	}
	return found, unreadable, err
}
