package osfs

// Kind classifies file systems by the limitations of their metadata.
type Kind uint8

// The kinds of file systems.
const (
	Local    Kind = iota // ext4, APFS, NTFS and all others that are not named here
	NFS                  // has the metadata of the server's disk
	FAT                  // FAT and exFAT: the change time copies the modification time, and inode numbers are invented
	FUSEDisk             // a FUSE driver on a block device, possibly exFAT
	Emulated             // SMB, other FUSE file systems, and the shared folders of virtual machines
)

// HasChangeTime reports whether each write to a file gives it a new change time, which programs cannot set back.
func (k Kind) HasChangeTime() bool { return k == Local || k == NFS }

// KeepsInodes reports whether inode numbers are stable across mounts.
func (k Kind) KeepsInodes() bool { return k != FAT && k != FUSEDisk }

// Kind returns the kind of the file system that contains the directory.
func (d *Dir) Kind() Kind { return d.kind }

// Device returns the number of the file system that contains the directory. If opening the directory has made autofs
// mount something, the number differs from the one that [Dir.Stat] reported before.
func (d *Dir) Device() uint64 {
	d.pool.mu.Lock()
	defer d.pool.mu.Unlock()
	return d.dev
}
