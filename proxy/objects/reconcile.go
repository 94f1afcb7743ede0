package objects

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// maxSmallFile is the largest encrypted object that is fetched as a whole when only its description is needed.
const maxSmallFile = 128 << 10

// reconcileOptions says why and how [Store.reconcile] looks at the files of a location.
type reconcileOptions struct {
	triedToDelete bool // this gateway has tried to delete the object
	takeover      bool // another gateway may have written or deleted it

	// unvouched holds the versions that the index had before the takeover, and for which the replica has no row. The other
	// gateway may have deleted them so long ago that their tombstones have expired.
	unvouched *nameSet

	verify    Subset            // the versions whose content is verified, too
	onForeign func(name string) // gets the files that belong to no version; may be nil
}

// survey is what [Store.adopt] has found out about the files of a location.
type survey struct {
	indexed    *index.Object // the version in the index; nil if there is none
	inspected  bool          // the metadata of the indexed version was just read from its file
	tombstone  index.Tombstone
	outdated   []uint64        // files that were replaced or deleted
	hidden     []*index.Object // files that only an imported tombstone covers
	unreadable []file          // files that cannot be decrypted, except that of the indexed version
}

// reconcile updates the index entry of one object version to match the backend. It examines the file that the entry
// refers to as well as the given candidate files. It is the only way in which backend state enters the index:
//
//   - A file is indexed if it decrypts and is newer than both the indexed version and any tombstone.
//   - A version without a file is dropped only if a gateway may have deleted it.
//   - Any other version whose file is missing or damaged stays in the index, marked as lost.
//   - Older files are deleted, unless the version is lost.
//   - What comes from the replica never causes a deletion. A file under an imported tombstone is reported instead.
//
// The caller must hold the lock of the key or bucket.
func (s *Store) reconcile(ctx context.Context, loc location, files []file, opts reconcileOptions) error {
	if loc.key == "" {
		_, err := s.reconcileBucket(ctx, loc, files, opts)
		return err
	}

	found, err := s.adopt(ctx, loc, files)
	if err != nil {
		return err
	}
	s.reportHidden(loc, &found, opts)

	// If adopt could not open the file of an imported row, nothing proves that the others are older.
	unproven := found.indexed != nil && found.indexed.Imported
	for _, f := range found.unreadable {
		if err := s.reconcileUnreadable(loc, &found, f, opts); err != nil {
			return err
		}
	}
	if found.indexed != nil {
		if err := s.reconcileIndexed(ctx, loc, &found, files, opts); err != nil {
			return err
		}
	}

	// An older file may be all that is left of a lost object.
	if unproven || (found.indexed != nil && found.indexed.Lost) {
		return nil
	}
	return s.deleteOutdated(ctx, loc, found.outdated, opts)
}

// reconcileListed lists the backend files of one object version or bucket and updates the index to match them; see
// [Store.reconcile].
func (s *Store) reconcileListed(ctx context.Context, loc location) error {
	files, err := s.listFiles(ctx, loc)
	if err != nil {
		return err
	}
	return s.reconcile(ctx, loc, files, reconcileOptions{})
}

// adopt adds the newest of an object version's backend files to the index, unless the index has a later write or
// deletion. The result lists the files that are outdated or unreadable. Nothing is deleted.
func (s *Store) adopt(ctx context.Context, loc location, files []file) (found survey, err error) {
	found.indexed, err = s.index.Version(loc.bucket, loc.key, index.VersionID(loc.version))
	if err != nil {
		return found, err
	}
	found.tombstone, err = s.index.Tombstone(loc.Name())
	if err != nil {
		return found, err
	}

	// The file of a doubtful row goes first, so that the others are compared with what it really contains.
	var indexedFile uint64
	if found.indexed != nil {
		indexedFile = found.indexed.FileGeneration
	}
	candidates := slices.DeleteFunc(slices.Clone(files), func(f file) bool { return f.generation == indexedFile })
	if isDoubtful(found.indexed, len(candidates) > 0) {
		first := findFile(files, indexedFile)
		first.generation = indexedFile
		candidates = slices.Insert(candidates, 0, first)
	}

	for _, f := range candidates {
		stored, parts, err := s.inspect(ctx, loc, f)
		switch {
		case err == nil:
			err = s.adoptFile(ctx, loc, &found, stored, parts)
		case isDamage(err) && f.generation != indexedFile:
			found.unreadable = append(found.unreadable, f)
			continue
		case missingOrDamaged(err):
			continue
		}
		if err != nil {
			return found, err
		}
	}
	return found, nil
}

// isDoubtful reports whether row, which may be nil, must be built from its file again. That applies to a placeholder for an
// unreadable file, and to an imported row that is lost or competes with other files.
func isDoubtful(row *index.Object, hasRivals bool) bool {
	return row != nil && (!row.HasMetadata() || (row.Imported && (row.Lost || hasRivals)))
}

// adoptFile indexes the file that stored describes, unless a tombstone covers it or the index has a newer one.
func (s *Store) adoptFile(ctx context.Context, loc location, found *survey, stored *index.Object, parts []seal.PartInfo) error {
	old := found.indexed
	isIndexed := old != nil && old.FileGeneration == stored.FileGeneration
	switch covered := found.tombstone.Covers(stored); {
	case covered && found.tombstone.Imported:
		found.hidden = append(found.hidden, stored)
		return nil
	case covered, !isIndexed && old != nil && !stored.NewerThan(old):
		found.outdated = append(found.outdated, stored.FileGeneration)
		return nil
	}

	// Neither damaged content nor an attribute file shows in the file's metadata.
	if isIndexed {
		stored.Lost = old.Lost && old.HasMetadata()
	}
	if isIndexed && old.AttributeGeneration != 0 {
		stored = stored.WithAttributes(new(old.Attributes()), old.AttributeGeneration)
	}

	if err := s.observe(ctx, stored.LastWrite()); err != nil {
		return err
	}
	c := s.index.NewBatch()
	c.ReplaceObject(loc.bucket, loc.key, old, stored, parts)
	if err := c.CommitNoSync(); err != nil {
		return err
	}
	if old != nil && !isIndexed && !old.Imported {
		found.outdated = append(found.outdated, old.FileGeneration)
	}
	found.indexed = stored
	found.inspected = true
	return nil
}

// reportHidden reports the files under an imported tombstone as foreign, unless a newer file makes them outdated anyway.
func (s *Store) reportHidden(loc location, found *survey, opts reconcileOptions) {
	for _, o := range found.hidden {
		if found.indexed != nil && found.indexed.NewerThan(o) {
			found.outdated = append(found.outdated, o.FileGeneration)
		} else {
			s.reportForeign(loc.file(o.FileGeneration), opts)
		}
	}
}

// reconcileUnreadable handles a backend file that cannot be decrypted. Normally it reports the file as unrecognized.
// During a takeover from another gateway, however, the file may be the object's latest write. It is then indexed as
// lost, so that clients learn of the damage.
func (s *Store) reconcileUnreadable(loc location, found *survey, f file, opts reconcileOptions) error {
	// The generation in the name is unauthenticated, so it must not displace a row or exceed the current epoch.
	rival, err := s.index.Object(loc.bucket, loc.key, f.generation)
	if err != nil {
		return err
	}
	plausible := rival == nil && epochOf(f.generation) <= s.epoch.number
	isNewest := f.generation > found.tombstone.Generation && (found.indexed == nil || f.generation > found.indexed.Generation)
	if !opts.takeover || !plausible || !isNewest {
		s.reportForeign(loc.file(f.generation), opts)
		return nil
	}

	// The size is an estimate, and must be nonzero because clients do not download empty objects.
	o := &index.Object{
		Generation: f.generation, FileGeneration: f.generation, Version: loc.version,
		Size: max(f.size, 1), Modified: time.Now().UnixNano(), Lost: true,
	}
	s.index.ObserveGeneration(f.generation)
	c := s.index.NewBatch()
	c.ReplaceObject(loc.bucket, loc.key, found.indexed, o, nil)
	found.indexed = o
	return c.CommitNoSync()
}

// reportForeign reports a file that belongs to no version, and leaves it in the backend.
func (s *Store) reportForeign(name string, opts reconcileOptions) {
	s.log.Warn("a file in the storage belongs to no object", zap.String("name", name))
	if opts.onForeign != nil {
		opts.onForeign(name)
	}
}

// reconcileIndexed checks that an indexed object version (found.indexed) still has an intact backend file, and records
// the result. If a gateway deleted the file on purpose, the version is removed from the index instead.
func (s *Store) reconcileIndexed(
	ctx context.Context, loc location, found *survey, files []file, opts reconcileOptions,
) error {
	o := found.indexed
	listed := findFile(files, o.FileGeneration)
	state, err := s.examineFile(ctx, loc, found, listed, opts.verify)
	if err != nil {
		return err
	}

	o.Deleting = o.Deleting || opts.triedToDelete
	if state == fileMissing && found.explainsMissingFile(opts.unvouched.has(loc.Name())) {
		found.indexed = nil
		return s.dropDeleted(loc, o)
	}
	return s.setLost(ctx, loc, o, state.isLost(o.Lost), listed.fingerprint)
}

// findFile returns the file with the given generation, or the zero file.
func findFile(files []file, generation uint64) file {
	if i := slices.IndexFunc(files, func(f file) bool { return f.generation == generation }); i >= 0 {
		return files[i]
	}
	return file{}
}

// fileState is the condition of an indexed version's backend file.
type fileState int

const (
	fileMissing    fileState = iota
	fileDamaged              // it does not decrypt, or does not match the index
	fileUnverified           // its size and metadata match the index, but its content was not read
	fileVerified             // all of it was read and is intact
)

// isLost reports whether a version whose file is in this state is lost. A lost version stays lost until its content
// has been verified.
func (f fileState) isLost(wasLost bool) bool {
	if f == fileUnverified {
		return wasLost
	}
	return f != fileVerified
}

// examineFile returns the state of the file of found.indexed. listed is that file's entry in a listing, if there is
// one. An error, such as a timeout, says nothing about the file.
func (s *Store) examineFile(
	ctx context.Context, loc location, found *survey, listed file, verify Subset,
) (fileState, error) {
	o := found.indexed

	// A lost version may have come back, but only a comparison, whose files have fingerprints, has time to verify it.
	inComparison := listed.fingerprint != 0
	readContent := verify.has(loc.file(o.FileGeneration)) || (o.Lost && inComparison)

	err := s.checkMetadata(ctx, loc, found, listed)
	if err == nil && readContent {
		err = s.verify(ctx, loc, o)
	}

	switch {
	case errors.Is(err, upstream.ErrNotExist):
		return fileMissing, nil
	case isDamage(err):
		return fileDamaged, nil
	case err != nil:
		return 0, err
	case readContent:
		return fileVerified, nil
	default:
		return fileUnverified, nil
	}
}

// checkMetadata is like [Store.checkFile] for found.indexed, but makes no request if the answer is already known.
func (s *Store) checkMetadata(ctx context.Context, loc location, found *survey, listed file) error {
	o := found.indexed
	switch {
	case !o.HasMetadata():
		return errUnreadable
	case found.inspected:
		return nil
	case listed.fetched != nil:
		return s.checkStored(loc, o, listed.fetched.info)
	default:
		return s.readOrRepair(ctx, func(ctx context.Context) error { return s.checkFile(ctx, loc, o) })
	}
}

// explainsMissingFile reports whether a gateway may have deleted the indexed version's file on purpose. See
// [reconcileOptions] for unvouched.
func (s *survey) explainsMissingFile(unvouched bool) bool {
	// Endpoints delete older files first, so if one remains, the backend has been rolled back instead.
	rolledBack := len(s.outdated) > 0
	deletedByOther := unvouched && !s.indexed.Lost && !rolledBack
	return s.indexed.Deleting || deletedByOther
}

// dropDeleted replaces the index entry of a deleted version with a tombstone.
func (s *Store) dropDeleted(loc location, o *index.Object) error {
	c := s.index.NewBatch()
	c.DropObject(loc.bucket, loc.key, o)
	c.PutTombstone(loc.Name(), s.tombstoneForMissing(o.LastWrite(), o.Deleting))
	return c.Commit()
}

// checkFile verifies that the backend file's size and encrypted metadata match the index entry o.
func (s *Store) checkFile(ctx context.Context, loc location, o *index.Object) error {
	info, err := s.backend.Head(ctx, loc.file(o.FileGeneration))
	if err != nil {
		return err
	}
	return s.checkStored(loc, o, info)
}

// deleteOutdated deletes the backend files with the given generations, whose contents have been superseded or
// deleted. If the backend refuses a deletion, deleteOutdated reports the file as belonging to no object and
// continues, so that the store stays usable. It fails only if the backend is unavailable, another gateway has taken
// over, or ctx is done.
func (s *Store) deleteOutdated(ctx context.Context, loc location, generations []uint64, opts reconcileOptions) error {
	for _, generation := range generations {
		err := s.deleteFiles(ctx, loc, []uint64{generation})
		if err == nil {
			continue
		}
		if errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, ErrEpochEnded) || ctx.Err() != nil {
			return err
		}
		s.reportForeign(loc.file(generation), opts)
	}
	return nil
}

// setLost records in the index whether the backend file of o is lost (missing or damaged), along with the fingerprint
// of its listing entry.
func (s *Store) setLost(ctx context.Context, loc location, o *index.Object, lost bool, fingerprint uint64) error {
	if lost {
		// The file is not lost if another gateway has taken over and deleted it.
		if err := s.CheckEpoch(ctx); err != nil {
			return err
		}
	}

	c := s.index.NewBatch()
	c.MarkObject(loc.bucket, loc.key, o, lost, fingerprint)
	return c.CommitNoSync()
}

// addOwnTombstone adds to the batch c a tombstone for an object version or bucket that this gateway
// deleted. The tombstone covers all writes started so far, so a delayed write cannot undo the deletion.
func (s *Store) addOwnTombstone(c *index.Batch, loc location) {
	c.PutTombstone(loc.Name(), index.Tombstone{Generation: s.index.LastGeneration(), Time: time.Now().Unix()})
}

// tombstoneForMissing returns the tombstone for a missing file that was complete at the given generation. ownDeletion means that
// this gateway has requested its deletion, without learning the result.
func (s *Store) tombstoneForMissing(generation uint64, ownDeletion bool) index.Tombstone {
	t := index.Tombstone{Time: time.Now().Unix(), Imported: !ownDeletion}
	switch {
	case !ownDeletion:
		// The backend may only have hidden the version. Refuse only older writes, so that the version can come back.
		t.Generation = generation - 1
	case epochOf(generation) < s.epoch.soleWriterSince:
		// The file may be missing because another gateway has replaced it after that request, and its write must stay.
		t.Generation = generation
	default:
		t.Generation = s.index.LastGeneration()
	}
	return t
}

// bucketSurvey is what [Store.reconcileBucket] has found out.
type bucketSurvey struct {
	indexed *index.Bucket // the settings in the index; nil if there are none
	lost    bool          // their file is missing or damaged
	damaged []uint64      // other files that cannot be decrypted
}

// reconcileBucket updates a bucket's index entry to match the bucket's settings files in the backend, and deletes
// outdated files. It reports missing or damaged files but does not repair them; [comparison.repairBucket] does that.
func (s *Store) reconcileBucket(
	ctx context.Context, loc location, files []file, opts reconcileOptions,
) (bucketSurvey, error) {
	found, outdated, err := s.adoptBucket(ctx, loc, files)
	if err != nil {
		return found, err
	}
	if found.indexed == nil {
		return found, s.deleteOutdated(ctx, loc, outdated, opts)
	}

	// Check the configuration file that the index refers to.
	_, err = s.readBucket(ctx, loc.file(found.indexed.Generation))
	gone := errors.Is(err, upstream.ErrNotExist)
	if err != nil && !gone && !isDamage(err) {
		return found, err
	}

	// The settings are not lost if a gateway deleted the bucket. If an older file remains, however, the backend has
	// been rolled back instead.
	deletedByOther := opts.takeover && len(outdated) == 0
	if gone && (opts.triedToDelete || deletedByOther) {
		c := s.index.NewBatch()
		c.DropBucket(loc.bucket)
		c.PutTombstone(loc.Name(), s.tombstoneForMissing(found.indexed.Generation, opts.triedToDelete))
		found.indexed = nil
		return found, c.Commit()
	}

	found.lost = err != nil
	return found, s.deleteOutdated(ctx, loc, outdated, opts)
}

// adoptBucket reads a bucket's settings files and adds the newest to the index, as [Store.adopt] does for objects. It
// also returns the sequence numbers of the outdated files.
func (s *Store) adoptBucket(
	ctx context.Context, loc location, files []file,
) (found bucketSurvey, outdated []uint64, err error) {
	found.indexed, err = s.index.Bucket(loc.bucket)
	if err != nil && !errors.Is(err, index.ErrNoBucket) {
		return found, nil, err
	}
	tombstone, err := s.index.Tombstone(loc.Name())
	if err != nil {
		return found, nil, err
	}

	for _, f := range files {
		old := found.indexed
		if old != nil && old.Generation == f.generation {
			continue
		}

		stored, err := s.readBucket(ctx, loc.file(f.generation))
		switch {
		case errors.Is(err, upstream.ErrNotExist):
			continue
		case isDamage(err):
			found.damaged = append(found.damaged, f.generation)
			continue
		case err != nil:
			return found, nil, err
		case stored.Generation <= tombstone.Generation, old != nil && stored.Generation < old.Generation:
			outdated = append(outdated, f.generation)
			continue
		}

		if err := s.observe(ctx, stored.Generation); err != nil {
			return found, nil, err
		}
		c := s.index.NewBatch()
		c.PutBucket(loc.bucket, stored)
		if err := c.CommitNoSync(); err != nil {
			return found, nil, err
		}
		if old != nil {
			outdated = append(outdated, old.Generation)
		}
		found.indexed = stored
	}
	return found, outdated, nil
}

// inspect decrypts the metadata and footer of the backend file f, and returns an index entry and part table for it.
// The error is upstream.ErrNotExist if there is no such file.
func (s *Store) inspect(ctx context.Context, loc location, f file) (o *index.Object, parts []seal.PartInfo, err error) {
	err = s.readOrRepair(ctx, func(ctx context.Context) error {
		o, parts, err = s.inspectOnce(ctx, loc, f)
		return err
	})
	return o, parts, err
}

func (s *Store) inspectOnce(ctx context.Context, loc location, f file) (*index.Object, []seal.PartInfo, error) {
	if f.fetched == nil || upstream.RepairEnabled(ctx) {
		var err error
		f.fetched, err = s.fetch(ctx, loc.file(f.generation), f.isSmall())
		if err != nil {
			return nil, nil, err
		}
	}
	o, parts, err := s.readMetadata(ctx, loc, f.fetched.info, f.fetched.source)

	// The name of a file is not authenticated, so its generation must match the envelope.
	if err == nil && o.FileGeneration != f.generation {
		return nil, nil, ErrWrongObject
	}
	return o, parts, err
}

// fetchedFile is the description of a file, and a source of its bytes.
type fetchedFile struct {
	info   upstream.Info
	source seal.Source
}

// fetch returns a backend file's metadata, retrieved in one request, and a source from which to read its content. If
// download is true and the file is small, the same request loads the content into memory. Otherwise, every read makes
// another request.
func (s *Store) fetch(ctx context.Context, name string, download bool) (*fetchedFile, error) {
	if !download {
		info, err := s.backend.Head(ctx, name)
		if err != nil {
			return nil, err
		}
		return &fetchedFile{info: info, source: s.unchangedSource(name, info)}, nil
	}

	body, info, err := s.backend.Get(ctx, name, 0, maxSmallFile)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	data, err := io.ReadAll(body)
	if err != nil {
		return nil, err
	}

	// The object may have grown since the listing.
	if info.Size != int64(len(data)) {
		return s.fetch(ctx, name, false)
	}
	source := func(_ context.Context, off, n int64) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(data[off : off+n])), nil
	}
	return &fetchedFile{info: info, source: source}, nil
}

// verify reads the whole object, and heals its file if parity can repair it.
func (s *Store) verify(ctx context.Context, loc location, o *index.Object) error {
	return s.scrub(ctx, loc.file(o.FileGeneration), func(ctx context.Context) error { return s.readWhole(ctx, loc, o) })
}

// scrub verifies and repairs a file with [upstream.Scrub]. A failure to write the repaired file back is only logged,
// because the data is still readable.
func (s *Store) scrub(ctx context.Context, name string, authenticate func(context.Context) error) error {
	err := upstream.Scrub(ctx, s.backend, name, authenticate)
	if errors.Is(err, upstream.ErrNotRepaired) {
		s.log.Warn("could not replace a damaged file on the disk", zap.String("name", name), zap.Error(err))
		return nil
	}
	return err
}

// readOrHeal calls authenticate, which must read and verify the named file. If the file is damaged and the backend
// stores parity, readOrHeal repairs the file with [Store.scrub]. The parity of an intact file is not checked.
func (s *Store) readOrHeal(ctx context.Context, name string, authenticate func(context.Context) error) error {
	err := authenticate(ctx)
	if s.backend.Parity() == nil || !isDamage(err) {
		return err
	}
	return s.scrub(ctx, name, authenticate)
}

// readOrRepair calls read and, if the data is damaged and the backend stores parity, calls it again with parity
// repair enabled; see [upstream.ReadOrRepair].
func (s *Store) readOrRepair(ctx context.Context, read func(context.Context) error) error {
	if s.backend.Parity() == nil {
		return read(ctx)
	}
	return upstream.ReadOrRepair(ctx, read)
}

func (s *Store) readWhole(ctx context.Context, loc location, o *index.Object) error {
	r, err := s.openOnce(ctx, &Version{Object: o, loc: loc}, 0, o.Size)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(io.Discard, r)
	return err
}
