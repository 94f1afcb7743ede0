package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"coffer/app/op"
	"coffer/backup/choose"
	"coffer/backup/snapshot"
	"coffer/internal/safepath"
	"coffer/machine"
	"coffer/machine/catalog"
)

// mount shows the backups as folders in dir, until ctx is done or another program unmounts dir.
func (c *cli) mount(ctx context.Context, m *machine.Machine, dir string, f *fromFlags) error {
	if err := prepareMount(dir); err != nil {
		return err
	}
	listing, err := c.session.OpenCatalog(ctx, m, f.Query)
	if err != nil {
		return err
	}

	server, err := c.serveFUSE(ctx, listing, dir)
	if err != nil {
		return fmt.Errorf("mounting %s: %w", dir, err)
	}
	c.note("Your backups are in %s. Ctrl-C unmounts them.", dir)

	ended := make(chan struct{})
	go func() {
		server.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		// Another program has unmounted dir.
		return nil
	case <-ctx.Done():
	}

	if server.Unmount() != nil {
		c.note("A program is still using %s. The folder disappears when the program closes it.", dir)
		return detach(context.WithoutCancel(ctx), dir)
	}
	<-ended
	return nil
}

// prepareMount creates dir if necessary, and returns an error if this system cannot mount backups there.
func prepareMount(dir string) error {
	if err := safepath.Mkdir(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return fmt.Errorf("mounting: %w", err)
	}

	if link, ok := errors.AsType[*safepath.LinkError](safepath.CheckDir(dir)); ok {
		return fmt.Errorf("mounting: %w", link)
	}

	entries, err := os.ReadDir(dir)
	switch {
	case err != nil:
		return withHint(fmt.Errorf("mounting: %w", err),
			"If an old mount is left there, remove it: fusermount3 -uz "+op.ShellPath(dir))
	case len(entries) > 0:
		return withHint(op.Usagef("%s is not empty", dir), "Choose an empty folder, because a mount hides the files below it.")
	}

	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return withHint(fmt.Errorf("this system cannot mount: %w", err),
			`Run "sudo modprobe fuse"; a container needs the device /dev/fuse. "coffer restore" works without it`)
	}
	defer f.Close()
	if _, err := exec.LookPath("fusermount3"); err != nil && os.Geteuid() != 0 {
		return withHint(fmt.Errorf("only root can mount without fusermount3: %w", err), "sudo apt install fuse3")
	}
	return nil
}

// mountedBackup is a backup that a mount shows.
type mountedBackup struct {
	*snapshot.Snapshot
	repo   *machine.Repository
	latest bool // it is the current backup of its source
}

// mountedBackups returns the snapshots to show in the mount, oldest first. These are all snapshots at the main backup
// target, from any machine. It adds this machine's latest snapshot of each source if that is stored elsewhere.
func (c *cli) mountedBackups(ctx context.Context, cat *catalog.Catalog) ([]mountedBackup, error) {
	listing, err := catalog.ListTarget(ctx, cat.Primary.Target, time.Time{})
	if err != nil {
		return nil, err
	}
	if listing.Err != nil {
		// Show the backups that can be read.
		c.printError(listing.Err)
	}

	var there []choose.Backup
	for _, s := range listing.Snapshots {
		there = append(there, choose.Backup{Snapshot: s, Repo: listing.Repo(s)})
	}
	latest := make(map[string]string) // IDs, by source; this machine wins if several have the source
	for _, b := range slices.Concat(choose.Current(there, time.Time{}), cat.Current(time.Time{})) {
		latest[b.Source] = b.ID
	}

	var all []mountedBackup
	for _, s := range listing.Snapshots {
		all = append(all, mountedBackup{Snapshot: s, repo: listing.Repo(s), latest: latest[s.Source] == s.ID})
	}
	for _, b := range cat.Current(time.Time{}) {
		if !slices.ContainsFunc(listing.Snapshots, func(s *snapshot.Snapshot) bool { return s.ID == b.ID }) {
			all = append(all, mountedBackup{Snapshot: b.Snapshot, repo: cat.Repository(b.Snapshot), latest: true})
		}
	}
	slices.SortFunc(all, func(a, b mountedBackup) int { return a.Order().Compare(b.Order()) })
	return all, nil
}

// serveFUSE mounts the snapshots at dir. It serves them in the background until dir is unmounted.
func (c *cli) serveFUSE(ctx context.Context, cat *catalog.Catalog, dir string) (*fuse.Server, error) {
	backups, err := c.mountedBackups(ctx, cat)
	if err != nil {
		return nil, err
	}

	root := new(folderNode)

	// Backups never change, so the kernel may cache their entries for a long time.
	forever := 24 * time.Hour
	o := &fs.Options{
		FsName: "coffer", Name: "coffer", Options: []string{"ro"}, DirectMount: os.Geteuid() == 0,
		DirectMountFlags: unix.MS_NOSUID | unix.MS_NODEV | unix.MS_RDONLY,
		MaxReadAhead:     1 << 20, MaxWrite: 1 << 20, EnableSymlinkCaching: true,
		EntryTimeout: &forever, AttrTimeout: &forever, NullPermissions: true,
		OnAdd: func(ctx context.Context) {
			for _, b := range backups {
				top := &entryNode{report: c.printError, note: c.note, child: b.repo.RootHandle(b.Snapshot), snapshot: b.ID}
				root.addBackup(ctx, b.Snapshot, top, b.latest)
			}
		},
	}

	// Do not use fs.Mount, because it opens a file in the mount. If this process were killed, the kernel would
	// close that file, and wait forever for an answer of the process.
	server, err := fuse.NewServer(fs.NewNodeFS(root, o), dir, &o.MountOptions)
	if err != nil {
		return nil, err
	}
	go server.Serve()
	return server, nil
}

// detach unmounts dir even if programs use it.
func detach(ctx context.Context, dir string) error {
	if unix.Unmount(dir, unix.MNT_DETACH) == nil {
		return nil
	}
	if out, err := exec.CommandContext(ctx, "fusermount3", "-u", "-z", "--", dir).CombinedOutput(); err != nil {
		return fmt.Errorf("unmounting %s: %w: %s", dir, err, out)
	}
	return nil
}
