package report

// Excluded summarizes what a backup would include and exclude.
type Excluded struct {
	Files         int64          `json:"files"`     // number of excluded files
	Bytes         int64          `json:"bytes"`     // size of the excluded files
	Paths         int64          `json:"places"`    // number of excluded files and folders, without the content of folders
	Largest       []ExcludedPath `json:"biggest"`   // the largest excluded files and folders
	Snapshots     []string       `json:"snapshots"` // folders with copies of other files; they are excluded, and not counted
	IncludedFiles int64          `json:"saved"`     // number of files that would be saved
	IncludedBytes int64          `json:"size"`      // size of the files that would be saved
	Partial       bool           `json:"partial"`   // the walk was cut short
}

// ExcludedPath is an excluded file or folder.
type ExcludedPath struct {
	Path  string `json:"path"` // absolute
	Dir   bool   `json:"dir"`
	Files int64  `json:"files"`
	Bytes int64  `json:"bytes"`
}

// Preview is the result of a dry run of a backup.
type Preview struct {
	Files   int64       `json:"files"`   // regular files that the snapshot would contain
	Bytes   int64       `json:"bytes"`   // their size
	New     []string    `json:"new"`     // files that the previous snapshot lacks
	Changed []string    `json:"changed"` // files whose metadata differs from the previous snapshot
	Read    int64       `json:"read"`    // size of the new and changed files, before deduplication and compression
	Failed  []FileError `json:"failed"`  // files and directories that cannot be opened
}
