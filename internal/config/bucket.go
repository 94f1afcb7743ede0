package config

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"coffer/internal/subpath"
)

// BucketsDir is the directory in which the backups show buckets by default.
const BucketsDir = "/s3"

// BucketAt returns the bucket of the S3 gateway that an absolute path lies in, and the path within that bucket, with a leading
// slash. The bucket need neither exist nor be backed up. s must be complete.
func (s *Settings) BucketAt(file string) (f Folder, name string, ok bool) {
	for _, f := range s.Folders {
		if rel, ok := subpath.Rel(f.Path, file); ok && f.Bucket != "" {
			return f, path.Join("/", rel), true
		}
	}

	rest, inBuckets := strings.CutPrefix(filepath.ToSlash(file), BucketsDir+"/")
	if _, err := os.Lstat(BucketsDir); !inBuckets || s.S3.Listen == "" || err == nil {
		return Folder{}, "", false
	}
	bucket, name, _ := strings.Cut(rest, "/")
	top := BucketsDir + "/" + bucket
	return Folder{Name: top, Path: top, Bucket: bucket}, "/" + name, true
}

// A bucket of the S3 gateway is backed up if it has a [Folder], and otherwise declined if it matches [S3.NoBackup]. For any
// other bucket, the user has not chosen yet.

// BacksUpBucket reports whether the named bucket of the S3 gateway is configured as a backup source.
func (s *Settings) BacksUpBucket(name string) bool {
	return slices.ContainsFunc(s.Folders, func(f Folder) bool { return f.Bucket == name })
}

// DeclinesBucket reports whether the user has chosen not to back up the named bucket.
func (s *Settings) DeclinesBucket(name string) bool {
	return !s.BacksUpBucket(name) && slices.ContainsFunc(s.S3.NoBackup, func(pattern string) bool {
		matches, err := path.Match(pattern, name)
		return matches && err == nil // a malformed pattern declines nothing
	})
}

// HasBucketChoice reports whether the named bucket is either backed up or declined.
func (s *Settings) HasBucketChoice(name string) bool {
	return s.BacksUpBucket(name) || s.DeclinesBucket(name)
}

// SetBucketBackup records whether the named bucket is backed up. It is meant for the callback of [Edit].
func (s *Settings) SetBucketBackup(name string, on bool) {
	if on {
		s.S3.NoBackup = slices.DeleteFunc(s.S3.NoBackup, func(declined string) bool { return declined == name })
		if !s.BacksUpBucket(name) {
			s.Folders = append(s.Folders, Folder{Bucket: name})
		}
		return
	}

	s.Folders = slices.DeleteFunc(s.Folders, func(f Folder) bool { return f.Bucket == name })
	if !s.DeclinesBucket(name) {
		s.S3.NoBackup = append(s.S3.NoBackup, name)
	}
}

// removeFolder removes the source with the given name. If that was the only source of a bucket, the bucket is declined.
func (s *Settings) removeFolder(name string) {
	i := slices.IndexFunc(s.Folders, func(f Folder) bool { return f.Name == name })
	if i < 0 {
		return
	}

	bucket := s.Folders[i].Bucket
	s.Folders = slices.Delete(s.Folders, i, i+1)
	if bucket != "" && !s.BacksUpBucket(bucket) {
		s.SetBucketBackup(bucket, false)
	}
}
