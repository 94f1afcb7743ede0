package objects

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"coffer/proxy/internal/index"
	"coffer/upstream"
)

// This file has the clients of the simulation, and what they may expect. It knows nothing about indexes or the replica.

// The states of a version. Any other state is its content.
const (
	absent   = ""
	isMarker = "delete marker"
	isLost   = "lost"
)

// unknownOrder is that of a null version whose last write or deletion has failed.
const unknownOrder = -1

// expectation is what clients may find in a version, or in the bucket "spare", whose tags count as its content.
type expectation struct {
	states map[string]bool // the last confirmed one, and the results of later requests that have failed
	tags   map[string]bool // likewise

	// ghosts are the contents of failed writes, and those that the target has brought back. They can appear once a deletion has
	// failed, or its record is gone.
	ghosts  map[string]bool
	haunted bool

	everLost bool // an old index may still say so

	order int // of the write that has created a version with an ID, or the last confirmed one of a null version

	saved []savedFile // files that have existed
}

type savedFile struct {
	upstream.Info
	data    []byte
	content string // absent for an attribute file
}

func (w *world) expectation(n index.Name) *expectation {
	if w.expected[n] == nil {
		w.expected[n] = &expectation{states: map[string]bool{absent: true}, tags: map[string]bool{}, ghosts: map[string]bool{}}
	}
	return w.expected[n]
}

// request is a client's change, and how it alters the expectations once the client knows whether it has succeeded.
type request struct {
	send   func(*Store) error
	record func(confirmed bool)
}

// wrote records a write of content.
func (w *world) wrote(n index.Name, content string, confirmed bool) {
	e := w.expectation(n)
	if n.Version == "" {
		e.order = unknownOrder
	}
	if confirmed {
		e.order = w.requests
		e.states, e.tags, e.haunted = map[string]bool{}, map[string]bool{}, false
		w.saveFiles(n, content)
	} else {
		e.ghosts[content] = true
	}
	e.states[content] = true
	e.tags[""] = true
}

// deleted records a deletion. One that fails may have removed the file but not recorded that, which looks like a loss.
func (w *world) deleted(n index.Name, confirmed bool) {
	e := w.expectation(n)
	if confirmed {
		e.states = map[string]bool{}
	} else {
		e.states[isLost], e.everLost = true, true
	}
	e.states[absent] = true
	e.haunted = !confirmed
}

// anyVersion returns a version that a client has used. It prefers the last one, so that accidents pile up on it.
func (w *world) anyVersion() index.Name {
	if len(w.names) == 0 {
		w.use(w.anyKey("plain"))
	}
	if !w.scripted && w.rand.IntN(3) == 0 {
		w.lastUsed = w.names[w.rand.IntN(len(w.names))]
	}
	return w.lastUsed
}

func (w *world) anyKey(bucket string) index.Name {
	if w.scripted {
		return index.Name{Bucket: bucket, Key: "key"}
	}
	return index.Name{Bucket: bucket, Key: fmt.Sprint("key", w.rand.IntN(2))}
}

func (w *world) use(n index.Name) {
	w.lastUsed = n
	if !slices.Contains(w.names, n) {
		w.names = append(w.names, n)
	}
}

// newRequest returns a random change.
func (w *world) newRequest() (string, request) {
	if w.rand.IntN(20) == 0 {
		return w.changeBucket()
	}
	return w.newObjectRequest()
}

func (w *world) newObjectRequest() (string, request) {
	switch n := w.rand.IntN(22); {
	case n < 5:
		return w.put("plain")
	case n < 7:
		return w.put("versions")
	case n < 9:
		return w.putMarker()
	case n < 11:
		return w.upload()
	case n < 16:
		return w.setTag(w.anyVersion())
	}
	return w.deleteVersions()
}

// newWrite returns the name of a new version of a key, and a function that prepares its write. It chooses the ID itself, because a
// client does not learn that of a failed request.
func (w *world) newWrite(bucket string) (n index.Name, prepare func(*Store) (*Write, error)) {
	w.requests++
	n = w.anyKey(bucket)
	if bucket == "versions" && !w.suspended {
		n.Version = fmt.Sprintf("%032x", w.requests)
		w.expectation(n).order = w.requests
	}
	w.use(n)

	return n, func(s *Store) (*Write, error) {
		write := &Write{Bucket: bucket, Key: n.Key}
		if err := s.PrepareWrite(w.ctx, write); err != nil {
			return nil, err
		}
		if (write.version == "") != (n.Version == "") {
			w.t.Errorf("the write of %v has used outdated settings of its bucket", n)
		}
		write.version = n.Version
		return write, nil
	}
}

// newContent returns a text that no other request has. Objects above simulatedMaxRewrite get attribute files.
func (w *world) newContent() string {
	size := simulatedMaxRewrite + 1
	if !w.scripted && w.rand.IntN(3) == 0 {
		size = simulatedMaxRewrite
	}
	return fmt.Sprintf("%0*d", size, w.requests)
}

func (w *world) put(bucket string) (string, request) {
	n, prepare := w.newWrite(bucket)
	text := w.newContent()
	send := func(s *Store) error {
		write, err := prepare(s)
		if err == nil {
			_, err = s.Put(w.ctx, write, content(text))
		}
		return err
	}
	return fmt.Sprint("put ", n, " ", text), request{send, func(ok bool) { w.wrote(n, text, ok) }}
}

// upload starts a multipart upload, or completes the last one, whose file then has a generation from before the steps in between.
func (w *world) upload() (string, request) {
	if r := w.completion; r != nil {
		w.completion = nil
		return "complete the upload", *r
	}

	n, prepare := w.newWrite("plain")
	text := w.newContent()
	var u *index.Upload
	start := func(s *Store) error {
		write, err := prepare(s)
		if err == nil {
			u, err = s.StartUpload(w.ctx, write, "", "")
		}
		if err == nil {
			_, err = s.PutPart(w.ctx, n.Bucket, n.Key, u, 1, content(text))
		}
		return err
	}
	complete := func(s *Store) error {
		all := func(_ *index.Upload, parts []index.UploadedPart) (PartList, error) {
			return PartList{Parts: parts}, nil
		}
		_, err := s.Complete(w.ctx, &Write{Bucket: n.Bucket, Key: n.Key}, u.ID, all)
		return err
	}
	record := func(confirmed bool) {
		if confirmed {
			w.completion = &request{complete, func(ok bool) { w.wrote(n, text, ok) }}
		}
	}
	return fmt.Sprint("start to upload ", n, " ", text), request{start, record}
}

func (w *world) putMarker() (string, request) {
	n, prepare := w.newWrite("versions")
	send := func(s *Store) error {
		write, err := prepare(s)
		if err != nil {
			return err
		}
		loc, err := s.locate(n.Bucket, n.Key, n.Version)
		if err != nil {
			return err
		}
		o := &index.Object{DeleteMarker: true}
		return s.replace(w.ctx, write, loc, o, nil, func(ctx context.Context) error { return s.sendMarker(ctx, loc, o) })
	}
	return fmt.Sprint("mark ", n), request{send, func(ok bool) { w.wrote(n, isMarker, ok) }}
}

func (w *world) setTag(n index.Name) (string, request) {
	w.requests++
	tag := fmt.Sprint("tag", w.requests)
	headers := map[string]string{"tag": tag}
	byCopy := n.Bucket == "plain" && w.rand.IntN(2) == 0
	send := func(s *Store) error {
		v, err := s.Find(w.ctx, n.Bucket, n.Key, index.VersionID(n.Version))
		if err != nil {
			return err
		}
		if !byCopy {
			return s.SetHeaders(w.ctx, v, func(map[string]string) map[string]string { return headers })
		}
		_, err = s.Copy(w.ctx, &Write{Bucket: n.Bucket, Key: n.Key, Headers: headers}, v, func(*index.Object) error { return nil })
		return err
	}
	record := func(confirmed bool) {
		e := w.expectation(n)
		if confirmed && len(e.states) == 1 {
			e.tags = map[string]bool{}
			w.saveFiles(n, slices.Collect(maps.Keys(e.states))[0])
		} else {
			// A failed change may be a complete copy.
			for state := range e.states {
				e.ghosts[state] = true
			}
		}
		e.tags[tag] = true
	}
	return fmt.Sprint("tag ", n, " ", tag), request{send, record}
}

func (w *world) deleteVersions() (string, request) {
	var names []index.Name
	var requests []DeleteRequest
	for range 1 + w.rand.IntN(2) {
		n := w.anyVersion()
		names = append(names, n)
		requests = append(requests, DeleteRequest{Bucket: n.Bucket, Key: n.Key, ID: index.VersionID(n.Version)})
	}
	send := func(s *Store) error {
		if len(requests) == 1 {
			_, err := s.Delete(w.ctx, requests[0])
			return err
		}
		_, failures := s.DeleteMany(w.ctx, requests)
		return errors.Join(failures...)
	}
	record := func(confirmed bool) {
		for _, n := range names {
			w.deleted(n, confirmed)
			if confirmed {
				w.checkErased(n)
			}
		}
	}
	return fmt.Sprint("delete ", names), request{send, record}
}

// checkErased fails the test if the target still has confirmed content of a deleted version, unless it has brought that back.
func (w *world) checkErased(n index.Name) {
	e, files := w.expectation(n), w.filesOf(n)
	for _, f := range e.saved {
		_, _, isAttributeFile := w.current.store.splitAttributeName(f.Name)
		if slices.Contains(files, f.Name) && !isAttributeFile && !e.ghosts[f.content] {
			w.fail("%v is deleted, but the target has %q", n, f.content)
		}
	}
}

var spareBucket = index.Name{Bucket: "spare"}

func (w *world) changeBucket() (string, request) {
	if w.rand.IntN(2) == 0 {
		send := func(s *Store) error { return s.DeleteBucket(w.ctx, spareBucket.Bucket) }
		return "delete the bucket", request{send, func(ok bool) { w.deleted(spareBucket, ok) }}
	}
	tags := fmt.Sprint("step=", w.step)
	send := func(s *Store) error {
		if err := s.CreateBucket(w.ctx, spareBucket.Bucket, tags); !errors.Is(err, ErrBucketExists) {
			return err
		}
		return s.SetBucketTags(w.ctx, spareBucket.Bucket, tags)
	}
	return "tag the bucket", request{send, func(ok bool) { w.wrote(spareBucket, tags, ok) }}
}

// read returns the state, the tag and the ID of a version, or of the current one if id is "".
func (w *world) read(bucket, key, id string) (state, tag, version string) {
	s := w.current.store
	v, err := s.Find(w.ctx, bucket, key, id)
	switch {
	case errors.Is(err, ErrNoKey), errors.Is(err, ErrNoVersion):
		return absent, "", ""
	case errors.Is(err, ErrDeleteMarker) && id != "" && v.Object.Lost:
		return isLost, "", v.Object.Version
	case errors.Is(err, ErrDeleteMarker):
		return isMarker, "", v.Object.Version
	case isDamage(err):
		return isLost, "", ""
	}
	w.must(err)

	var data []byte
	body, err := s.Open(w.ctx, v, 0, v.Object.Size)
	if err == nil {
		data, err = io.ReadAll(body)
		err = errors.Join(err, body.Close())
	}
	again, err := s.Recheck(w.ctx, v, err)
	switch {
	case again:
		return w.read(bucket, key, id)
	case missingOrDamaged(err):
		return isLost, "", v.Object.Version
	}
	w.must(err)
	return string(data), v.Object.Headers["tag"], v.Object.Version
}

// check reads everything, and fails the test if clients have reason to complain.
func (w *world) check() {
	w.checkObjects()
	w.checkBucket()
}

func (w *world) checkObjects() {
	newest := make(map[string]index.Name) // of the versioned keys
	unordered := make(map[string]bool)
	for _, n := range w.names {
		state, tag, _ := w.read(n.Bucket, n.Key, index.VersionID(n.Version))
		e := w.expectation(n)

		// Without its record, a deletion may look like a loss.
		unrecorded := w.replicaHarmed && e.states[absent]
		switch {
		case (e.haunted || unrecorded) && e.ghosts[state], unrecorded && state == isLost:
		case !e.states[state]:
			w.fail("%v is %q, want one of %v", n, state, e.states)
		case state != absent && state != isLost && state != isMarker && !e.tags[tag]:
			w.fail("%v has the tag %q, want one of %v", n, tag, e.tags)
		}
		if state == absent || n.Bucket != "versions" {
			continue
		}
		if n.Version == "" && (e.order == unknownOrder || e.states[absent]) {
			unordered[n.Key] = true
		}
		if rival, ok := newest[n.Key]; !ok || e.order > w.expectation(rival).order {
			newest[n.Key] = n
		}
	}

	maps.DeleteFunc(newest, func(key string, _ index.Name) bool { return unordered[key] })
	for key, n := range newest {
		state, _, version := w.read(n.Bucket, key, "")
		e := w.expectation(n)
		if version != n.Version && state != isLost {
			w.fail("the current version is %q, want %v", version, n)
		}

		// A marker that a client has removed must not go on hiding the object.
		if state == isMarker && !e.states[isMarker] && !e.ghosts[isMarker] {
			w.fail("%v hides the object", n)
		}
	}
}

// checkBucket allows ghosts after any deletion, because the replica does not cover buckets.
func (w *world) checkBucket() {
	w.must(w.current.store.catchUpUnlocked(spareBucket.Bucket, ""))
	w.must(w.current.store.resolveKey(w.ctx, spareBucket.Bucket, ""))
	state := absent
	b, err := w.current.store.Bucket(spareBucket.Bucket)
	if !errors.Is(err, index.ErrNoBucket) {
		w.must(err)
		state = b.Tags
	}
	if e := w.expectation(spareBucket); !e.states[state] && (!e.states[absent] || !e.ghosts[state]) {
		w.fail("the bucket is %q, want one of %v", state, e.states)
	}
}
