package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/config"
)

// parallelism is the number of objects that a restore works on at a time. Each waits mostly for the gateway's target.
const parallelism = 32

// Selection is what to restore: a whole snapshot of a bucket, a folder in it, or a single object.
type Selection struct {
	Repo     *backup.Repo
	Snapshot *snapshot.Snapshot
	Name     string // path in the snapshot, with a leading slash
	IsDir    bool
}

// Mode says which differences a restore removes.
type Mode int

// The modes. Each includes those before it.
const (
	AddMissing Mode = iota
	Replace         // also replace modified objects
	Exact           // also delete extra objects
)

// Kind says how an object differs from the snapshot.
type Kind int

// The kinds of differences.
const (
	Missing  Kind = iota // the bucket lacks the object, or its target has lost the data
	Modified             // the object has other content, headers or tags
	Extra                // the snapshot lacks the object
)

// Difference is an object that a restore may have to write or delete.
type Difference struct {
	Kind    Kind
	Name    string // path in the snapshot, with a leading slash
	Size    int64  // in the snapshot; of an extra object, in the bucket
	Emptied bool   // a modified object has no content any more

	key     string
	listed  *object     // nil if the bucket had no such object
	wanted  *tree.Entry // in the snapshot; nil for an extra object
	saved   *tree.Entry // in the backup that was made for this restore, if any
	outcome outcome
}

// Restore is a comparison of a bucket with a snapshot, and the restore that follows from it. Its steps are [Compare], then
// [Restore.MarkSaved] if existing objects are to be replaced or deleted, and finally [Restore.Write].
type Restore struct {
	Files, Bytes int64 // the objects of the selection
	Identical    int64 // those that the bucket has already
	Existing     int   // the objects that the bucket has in the place of the selection

	Differences []*Difference // sorted by name; it includes modified objects in every mode

	// NewSettings are those that the bucket gets if it has to be created, and are empty if it exists. The caller may remove
	// some before [Restore.Write].
	NewSettings Settings

	// OtherSettings are those in the snapshot that the existing bucket does not have. A restore never replaces them.
	OtherSettings []Setting

	// Offered are those in the snapshot that the bucket lacks, and gets only through [Restore.Reinstate].
	Offered Settings

	// HasObjectLock means that restored objects get their locks. The caller sets it after turning Object Lock on.
	HasObjectLock bool

	// HasRules means that the bucket had lifecycle rules before the restore.
	HasRules bool

	Failed   []report.FileError // objects or folders that the snapshot cannot supply, by their path in it
	Unstable []string           // paths of the objects that the backup could not read, and of which it has an earlier copy

	from       Selection
	mode       Mode
	client     *client
	prefix     string  // of the keys of the selection; the whole key of a single object
	objects    listing // those with the prefix, at the start
	inSnapshot []bool  // for each of objects

	mu sync.Mutex // guards Identical, Differences and Failed while a step runs
}

// Compare finds the differences between the named bucket and a selection of its snapshot. It changes nothing, even if the
// bucket does not exist.
//
// In the mode [Exact], excluded reports whether backups leave out the object with a given path and size, which then does not
// count as extra.
func Compare(
	ctx context.Context, settings config.S3, name string, from Selection, mode Mode, excluded func(name string, size int64) bool,
) (*Restore, error) {
	c, err := connect(ctx, settings, name, forWriting)
	if err != nil {
		return nil, err
	}

	r := &Restore{from: from, mode: mode, client: c}
	if r.prefix, err = prefixOf(from); err != nil {
		return nil, err
	}
	if err := r.compareSettings(ctx); err != nil {
		return nil, err
	}
	if c.exists {
		if r.objects, err = c.list(ctx, r.prefix); err != nil {
			return nil, err
		}
	}

	r.inSnapshot = make([]bool, len(r.objects))
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(parallelism)
	walkErr := from.Repo.WalkFiles(groupCtx, from.Snapshot, from.Name, func(name string, e *tree.Entry, err error) {
		d := &Difference{Name: name, Size: e.Size, wanted: e}
		key, valid := keyOf(name)
		if i, exists := r.objects.find(key); exists && e.Type != tree.Dir {
			r.inSnapshot[i] = true
			d.listed = &r.objects[i]
		}
		if err == nil && (!valid || e.Type != tree.File) {
			err = errors.New("is not an object")
		}
		if err != nil {
			r.fail(name, err)
			return
		}

		d.key = key
		r.count(d)
		group.Go(func() error { return r.classify(groupCtx, d) })
	})
	if err := group.Wait(); err != nil {
		return nil, err
	}
	if walkErr != nil {
		return nil, walkErr
	}

	r.addExtra(excluded)
	slices.SortFunc(r.Differences, func(a, b *Difference) int { return strings.Compare(a.Name, b.Name) })
	return r, nil
}

// compareSettings sets r.NewSettings or r.OtherSettings.
func (r *Restore) compareSettings(ctx context.Context) error {
	saved, err := settingsOf(&r.from.Snapshot.Root)
	if err != nil {
		return err
	}
	if !r.client.exists {
		r.offer(saved, nil)
		r.NewSettings = saved
		return nil
	}

	now, err := r.client.settings(ctx)
	r.offer(saved, now)
	r.OtherSettings = saved.missingFrom(now)
	return err
}

// prefixOf returns [Restore.prefix] for a selection.
func prefixOf(from Selection) (string, error) {
	if from.Name == "/" {
		return "", nil
	}
	key, ok := keyOf(from.Name)
	if !ok {
		return "", fmt.Errorf("%q is not the name of an object", from.Name)
	}
	if from.IsDir {
		key += "/"
	}
	return key, nil
}

// covers reports whether the selection includes a key that starts with r.prefix.
func (r *Restore) covers(key string) bool { return r.from.IsDir || key == r.prefix }

func (r *Restore) count(d *Difference) {
	r.Files++
	r.Bytes += d.Size
	if d.wanted.Flags&tree.Changed != 0 && len(r.Unstable) < report.MaxListed {
		r.Unstable = append(r.Unstable, d.Name)
	}
}

func (r *Restore) fail(name string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Failed = append(r.Failed, report.NewFileError(name, err))
}

// classify adds d to the differences, unless the bucket has the object as it is in the snapshot.
func (r *Restore) classify(ctx context.Context, d *Difference) (err error) {
	var now *state
	if d.listed != nil {
		if now, err = r.client.head(ctx, d.key); err != nil {
			return fmt.Errorf("comparing %q: %w", d.key, err)
		}
	}
	identical := r.isRestored(ctx, d, now)

	r.mu.Lock()
	defer r.mu.Unlock()
	if identical {
		r.Identical++
		return nil
	}
	if now != nil && !now.lost {
		d.Kind = Modified
		d.Emptied = now.size == 0 && d.Size > 0
	}
	r.Differences = append(r.Differences, d)
	return nil
}

// isRestored reports whether an object, whose state is now, has the content and headers that d wants. now may be nil.
func (r *Restore) isRestored(ctx context.Context, d *Difference, now *state) bool {
	if now == nil || now.lost || now.size != d.wanted.Size || !now.headers.matches(d.wanted) {
		return false
	}
	if now.hash == d.wanted.Inode {
		return true
	}

	// The same content has another ETag if it was uploaded in other parts, for example by an earlier restore.
	response, err := r.client.send(ctx, request{method: http.MethodGet, key: d.key, header: ifMatch(now)})
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return r.from.Repo.MatchesFile(ctx, d.wanted, inOrder{response.Body})
}

// inOrder is an [io.ReaderAt] for a caller that reads from start to end.
type inOrder struct{ io.Reader }

func (r inOrder) ReadAt(p []byte, _ int64) (int, error) { return io.ReadFull(r, p) }

// addExtra counts the existing objects, and in the mode [Exact] adds those that are not in the snapshot. It leaves out those of
// which the snapshot cannot tell whether they existed, because the backup did not read their folder or has lost it.
func (r *Restore) addExtra(excluded func(name string, size int64) bool) {
	failed := make(map[string]bool)
	for _, f := range r.Failed {
		failed[f.Path] = true
	}
	isUnknown := func(name string) bool {
		if u, unread := r.from.Snapshot.UnreadAt(name); unread && (u.Missing || u.Reason == snapshot.Interrupted) {
			return true
		}
		for i := range len(name) {
			if name[i] == '/' && failed[name[:max(i, 1)]] {
				return true
			}
		}
		return false
	}

	for i := range r.objects {
		o := &r.objects[i]
		if !r.covers(o.key) {
			continue
		}
		r.Existing++
		if r.inSnapshot[i] || r.mode != Exact {
			continue
		}
		if name := r.objects.nameOf(o.key); !isUnknown(name) && !excluded(name, o.size) {
			r.Differences = append(r.Differences, &Difference{Kind: Extra, Name: name, Size: o.size, key: o.key, listed: o})
		}
	}
}

// removes reports whether the restore's mode includes the difference d.
func (r *Restore) removes(d *Difference) bool {
	return d.Kind == Missing || r.mode != AddMissing
}

// HasWork reports whether [Restore.Write] will try to write or delete any object.
func (r *Restore) HasWork() bool { return slices.ContainsFunc(r.Differences, r.removes) }

// NeedsBackup reports whether the restore would replace or delete an object that the last snapshot given to
// [Restore.MarkSaved], if any, does not have as it was listed.
func (r *Restore) NeedsBackup() bool {
	return slices.ContainsFunc(r.Differences, func(d *Difference) bool {
		return d.Kind != Missing && r.removes(d) && (d.saved == nil || d.listed.version != versionOf(d.saved))
	})
}

// MarkSaved allows [Restore.Write] to replace or delete the objects that the snapshot s of the bucket contains, in exactly
// the versions that it contains.
func (r *Restore) MarkSaved(ctx context.Context, repo *backup.Repo, s *snapshot.Snapshot) error {
	byKey := make(map[string]*Difference)
	for _, d := range r.Differences {
		d.saved = nil
		if d.Kind != Missing && r.removes(d) {
			byKey[d.key] = d
		}
	}
	return repo.WalkFiles(ctx, s, "/", func(name string, e *tree.Entry, err error) {
		key, _ := keyOf(name)
		if d := byKey[key]; d != nil && err == nil && e.Type == tree.File {
			d.saved = e
		}
	})
}
