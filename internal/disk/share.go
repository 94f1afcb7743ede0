package disk

import (
	"path"
	"regexp"
	"strings"
)

// Share is a mounted network disk, or a file system that a program provides. Access to it may take for ever.
type Share struct {
	Path   string // the mount point
	Kind   string // such as nfs4 or fuse.rclone
	Source string // such as nas:/photos
}

var (
	// cloudKind and cloudSource match programs that mount cloud drives. Some programs name themselves only in the source.
	cloudKind   = regexp.MustCompile(`^(fuse\.(rclone|s3fs|gcsfuse|goofys|geesefs|blobfuse2?|onedriver|google-drive-ocamlfuse)|webdav)$`)
	cloudSource = regexp.MustCompile(`^(https?://.*|pCloud\.fs|mountpoint-s3|blobfuse2?|google-drive-ocamlfuse)$`)

	// networkKind matches the file systems of other machines. It lacks 9p, because a virtual machine or a container gets
	// the files of its own host in this way.
	networkKind = regexp.MustCompile(`^(nfs4?|cifs|smb3|smbfs|afpfs|ceph|afs|fuse\.(sshfs|gvfsd-fuse|kio-fuse|glusterfs|ceph-fuse))$`)

	// rcloneSource matches REMOTE:PATH. rclone adds a hash in braces to a remote whose settings a flag has changed.
	rcloneSource = regexp.MustCompile(`^([^:/{]+)(?:\{[^}]*\})?:(.*)$`)
)

// Cloud reports whether s is a mounted cloud drive. It may keep written data in a cache on this machine.
func (s Share) Cloud() bool {
	return cloudKind.MatchString(s.Kind) || cloudSource.MatchString(s.Source)
}

// Remote reports whether the files of s are stored on another machine. It is false for gocryptfs and mergerfs.
func (s Share) Remote() bool { return s.Cloud() || networkKind.MatchString(s.Kind) }

// RcloneAddress returns the address of dir, a folder in s, as rclone:REMOTE:PATH. It returns "" if this is unknown.
func (s Share) RcloneAddress(dir string) string {
	source := rcloneSource.FindStringSubmatch(s.Source)
	if s.Kind != "fuse.rclone" || source == nil {
		return ""
	}

	inside := strings.Trim(strings.TrimPrefix(dir, s.Path), "/")
	return "rclone:" + source[1] + ":" + path.Join(source[2], inside)
}
