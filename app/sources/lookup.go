package sources

import (
	"os"
	"slices"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/errhint"
)

// Enclosing returns the innermost configured folder that contains path. ok is false if there is none, or if path is not
// in a bucket and does not exist.
func Enclosing(cfg *config.Settings, path string) (around config.Folder, ok bool) {
	if f, _, inBucket := cfg.BucketAt(path); inBucket {
		return f, cfg.BacksUpBucket(f.Bucket)
	}
	if _, err := os.Lstat(path); err != nil {
		return around, false
	}

	for _, f := range cfg.Folders {
		if _, in := config.Within(f.Path, path); in && f.OnDisk() && len(f.Path) > len(around.Path) {
			around, ok = f, true
		}
	}
	return around, ok
}

// Lookup returns the configured folder with the given name or path.
func Lookup(cfg *config.Settings, path string) (config.Folder, error) {
	i := slices.IndexFunc(cfg.Folders, func(f config.Folder) bool { return f.Name == path || f.Path == op.Absolute(path) })
	if i < 0 {
		return config.Folder{}, errhint.Do(op.Usagef(`"%s" is not in the list of folders`, path), "",
			action.ShowFullStatus)
	}
	return cfg.Folders[i], nil
}

// Select maps paths to configured backup folders. A path selects the folder that it belongs to, plus any
// configured folders below the path. With no paths, all folders are returned.
func Select(cfg *config.Settings, paths []string) ([]config.Folder, error) {
	if len(cfg.Folders) == 0 {
		return nil, errhint.Do(op.Usagef("no folder is backed up yet"), "", action.AddFolder)
	}
	if len(paths) == 0 {
		return cfg.Folders, nil
	}

	var all []config.Folder
	for _, p := range paths {
		selected, err := selectedBy(cfg, p)
		if err != nil {
			return nil, err
		}
		for _, chosen := range selected {
			if !slices.ContainsFunc(all, func(o config.Folder) bool { return o.Name == chosen.Name }) {
				all = append(all, chosen)
			}
		}
	}
	return all, nil
}

// selectedBy is [Select] for one path.
func selectedBy(cfg *config.Settings, typed string) ([]config.Folder, error) {
	path := op.Absolute(typed)
	f, err := Lookup(cfg, typed)
	if err == nil {
		return append([]config.Folder{f}, foldersInside(cfg, path)...), nil
	}
	if f, ok := Enclosing(cfg, path); ok {
		return append([]config.Folder{f}, foldersInside(cfg, path)...), nil
	}

	buckets := slices.DeleteFunc(slices.Clone(cfg.Folders), func(f config.Folder) bool { return f.Bucket == "" })
	if path == config.BucketsDir && len(buckets) > 0 {
		return buckets, nil
	}
	if f, _, inBucket := cfg.BucketAt(path); inBucket {
		return nil, errhint.Do(err, "", action.BackUpBucket.For(f.Bucket))
	}
	return nil, errhint.Do(err, "", action.AddFolder.For(config.FolderName(path)))
}

// foldersInside returns the configured folders that lie inside path. Buckets and command output are not included.
func foldersInside(cfg *config.Settings, path string) []config.Folder {
	return slices.DeleteFunc(slices.Clone(cfg.Folders), func(f config.Folder) bool {
		_, inside := config.Within(path, f.Path)
		return !inside || !f.OnDisk()
	})
}
