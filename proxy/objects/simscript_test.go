package objects

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"coffer/proxy/internal/index"
	"coffer/test/backendtest"
	"coffer/upstream"
)

// scripts are the histories of the simulation that need too many accidents to come up at random. Each is named after the rule
// that it tests. Their requests concern one key.
var scripts = map[string]func(*world){
	"older files of a lost version are kept": func(w *world) {
		older, current := w.twoFiles()
		w.lose(current)
		w.compare()
		w.wantFile(older)
	},
	"an imported row whose file does not open proves nothing": func(w *world) {
		older, current := w.twoFiles()
		w.damageFooter(current)
		w.replaceWith(nil)
		w.compare()
		w.wantFile(older)
		w.expectation(w.lastUsed).states[isLost] = true
	},
	"the file of an imported row is not judged by that row": func(w *world) {
		_, current := w.twoFiles()
		w.forgeRow(func(o *index.Object) { o.Generation = format2Bit })
		w.damageFooter(current)
		w.replaceWith(nil)
		w.compare()
		w.wantFile(current)

		// The user loses the damaged version, but only after being told.
		w.ask(w.put("plain"))
	},
	"the file of an imported row is opened if it has rivals": func(w *world) {
		w.ask(w.put("plain"))
		w.ask(w.put("plain"))
		w.must(w.current.store.storeDelta(w.ctx))
		w.replaceWith(nil)
		w.compare()
		w.ask(w.deleteVersions())
	},
	"an imported row cannot claim a failed deletion": func(w *world) {
		w.ask(w.put("plain"))
		file, high := w.filesOf(w.lastUsed)[0], w.current.store.index.LastGeneration()+10
		w.forgeRow(func(o *index.Object) { o.Generation, o.FileGeneration, o.Deleting = high, high, true })
		w.replaceWith(nil)
		w.compare()
		w.wantFile(file)
		w.ask(w.put("plain"))
	},
	"a lost marker from the replica hides nothing": func(w *world) {
		w.ask(w.put("versions"))
		w.ask(w.putMarker())
		w.storeBase()
		base := w.replicaFiles()
		w.ask(w.deleteVersions())
		w.replicaHarmed = true
		for _, name := range w.replicaFiles()[len(base):] {
			w.must(w.target.Delete(w.ctx, name))
		}
		w.replaceWith(nil)
	},
	"rows from before the newest base are ignored": func(w *world) {
		w.ask(w.put("plain"))
		w.storeBase()
		name := w.replicaFiles()[0]
		base, _ := backendtest.Get(w.t, w.target, name, 0, -1)
		w.ask(w.deleteVersions())
		w.expireTombstones()
		backendtest.Put(w.t, w.target, name, base, upstream.PutOptions{})
		w.replaceWith(nil)
	},
	"a tombstone stays while the target has its file": func(w *world) {
		w.ask(w.put("plain"))
		w.ask(w.deleteVersions())
		w.replaceWith(nil)
		w.bringBack()
		w.expireTombstones()
		w.replaceWith(nil)
	},
	"an old row without a record counts as deleted, and stays out of the replica": func(w *world) {
		w.storeBase()
		w.ask(w.put("plain"))
		first := w.replaceWith(nil)
		w.ask(w.deleteVersions())
		w.expireTombstones()
		w.replaceWith(first)
		w.must(w.current.store.storeDelta(w.ctx))
		w.check()
		w.replaceWith(nil)
	},
	"an old row with a record counts as lost": func(w *world) {
		w.ask(w.put("plain"))
		w.storeBase()
		first := w.replaceWith(nil)
		w.lose(w.filesOf(w.lastUsed)...)
		w.replaceWith(first)
	},
	"an old row with an older file counts as lost": func(w *world) {
		w.ask(w.put("plain"))
		w.ask(w.put("plain"))
		first := w.replaceWith(nil)
		w.bringBackSaved(0)
		w.lose(w.filesOf(w.lastUsed)[1])
		w.replaceWith(first)
	},
	"a write during a takeover is no old row": func(w *world) {
		w.storeBase()
		w.ask(w.put("plain"))
		w.replaceWith(w.replaceWith(nil))
		w.ask(w.put("plain"))
		w.lose(w.filesOf(w.lastUsed)...)
		w.compare()
	},
	"a write during an interrupted takeover is no old row": func(w *world) {
		w.storeBase()
		w.replaceWith(nil)
		w.ask(w.put("plain"))
		w.lose(w.filesOf(w.lastUsed)...)
		w.restart(false)
	},
	"an interrupted deletion does not explain the loss of a later write": func(w *world) {
		w.ask(w.put("plain"))
		w.suffer(crashDelay)(w.deleteVersions())
		first := w.replaceWith(nil)
		w.ask(w.put("plain"))
		w.storeBase()
		w.lose(w.filesOf(w.lastUsed)...)
		w.replaceWith(first)
	},
	"a failed deletion does not cover another gateway's write": func(w *world) {
		w.ask(w.put("plain"))
		w.suffer(refuseOne)(w.deleteVersions())
		first := w.replaceWith(nil)
		w.freezeListings()
		w.ask(w.put("plain"))
		w.current.later.run()
		w.replaceWith(first)
		w.drive.set(nil, nil)
		w.compare()
	},
	"a change after a failed deletion gets a new file": func(w *world) {
		w.ask(w.put("plain"))
		e := w.expectation(w.lastUsed)
		written := maps.Clone(e.states)
		w.suffer(delayOne)(w.deleteVersions())

		// A confirmed change shows that the object has survived, so the deletion no longer excuses anything.
		e.states, e.haunted = written, false
		w.ask(w.setTag(w.lastUsed))
		w.deliverAll()
	},
	"the current file is deleted last": func(w *world) {
		w.ask(w.put("plain"))
		w.ask(w.put("plain"))
		w.suffer(crashAfter)(w.deleteVersions())
		w.replaceWith(nil)
	},
	"a deletion lists the files until a comparison is complete": func(w *world) {
		w.suffer(delayOne)(w.put("plain"))
		w.restart(true)
		w.deliverAll()
		w.ask(w.deleteVersions())
		if files := w.filesOf(w.lastUsed); len(files) > 0 {
			w.fail("the target still has %q", files)
		}
	},
	"a file is not judged by the generation in its name": func(w *world) {
		w.ask(w.upload())
		w.ask(w.deleteVersions())
		w.ask(w.upload())
		w.replaceWith(nil)
	},
	"a replaced gateway confirms no write": func(w *world) {
		old := w.current
		_, r := w.put("plain")
		old.link.plan(pauseAll, 1, false)
		done := make(chan error, 1)
		go func() { done <- r.send(old.store) }()
		<-old.link.paused

		w.supersede()
		w.heal(old)
		if <-done == nil {
			w.fail("the successor lacks a confirmed write")
		}
		r.record(false)
		w.stop(old, false)
	},
	"a replaced gateway learns no generation of its successor": func(w *world) {
		old := w.current
		w.supersede()
		w.ask(w.put("plain"))
		w.must(w.current.store.storeDelta(w.ctx))

		// The old gateway reads the delta, but fails to list the new file.
		old.link.plan(crashAfter, 3, true)
		w.log("compare: ", old.store.Compare(w.ctx, nil))
		w.heal(old)
		_, r := w.deleteVersions()
		w.log("delete: ", r.send(old.store))
		w.stop(old, false)
		w.replaceWith(old)
	},
	"a bucket is deleted only after the comparison": func(w *world) {
		w.storeBase()
		w.ask(w.put("plain"))
		w.replaceWith(nil)
		if err := w.current.store.DeleteBucket(w.ctx, "plain"); !errors.Is(err, ErrNotEmpty) {
			w.fail("deleting the bucket returns %v", err)
		}
	},
}

func runScripts(t *testing.T) {
	for _, name := range slices.Sorted(maps.Keys(scripts)) {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 0, true)
			scripts[name](w)
			w.check()
			w.compare()
			w.check()
		})
	}
}

// ask sends a request that must succeed.
func (w *world) ask(what string, r request) {
	w.log(what)
	w.must(r.send(w.current.store))
	r.record(true)
}

// suffer returns a function that sends a request whose first change meets m.
func (w *world) suffer(m mishap) func(string, request) {
	return func(what string, r request) {
		w.current.link.plan(m, 1, false)
		err := r.send(w.current.store)
		w.heal(w.current)
		w.log(what, ": ", err, "; mishap ", m)
		r.record(err == nil)
	}
}

func (w *world) deliverAll() {
	for len(w.delayed) > 0 {
		w.deliver()
	}
}

func (w *world) compare() { w.must(w.current.store.Compare(w.ctx, nil)) }

// storeBase stores a base, which needs at least one object.
func (w *world) storeBase() {
	s := w.current.store
	_, err := s.Put(w.ctx, &Write{Bucket: "versions", Key: "other", version: newRandomID()}, content(""))
	w.must(err)
	w.compare()
	s.replica.broken = true
	w.must(s.compactReplica(w.ctx))
}

// replicaFiles returns the names of the bases, followed by those of the deltas.
func (w *world) replicaFiles() []string {
	return backendtest.List(w.t, w.target, w.current.store.prefix()+replicaFolder, "")
}

// replaceWith crashes the current gateway, which it returns, and lets next take over, or a new machine if that is nil.
func (w *world) replaceWith(next *gateway) *gateway {
	old := w.current
	w.stop(old, false)
	if next == nil {
		next = w.newGateway(w.keys)
	}
	w.log("takeover")
	w.takeOver(next)
	return old
}

// supersede lets a new machine take over from a gateway that keeps running.
func (w *world) supersede() {
	w.expireClaim(w.current)
	w.takeOver(w.newGateway(w.keys))
}

// twoFiles writes a key twice, records that in the replica, and lets the target bring back the older file.
func (w *world) twoFiles() (older, current string) {
	w.ask(w.put("plain"))
	w.ask(w.put("plain"))
	w.storeBase()
	w.current.later.run()
	w.bringBackSaved(0)
	files := w.filesOf(w.lastUsed)
	return files[0], files[1]
}

// lose removes files of the last version that a client has used.
func (w *world) lose(names ...string) {
	for _, name := range names {
		w.must(w.target.Delete(w.ctx, name))
	}
	w.expectation(w.lastUsed).states[isLost] = true
}

func (w *world) damageFooter(name string) {
	data, info := backendtest.Get(w.t, w.target, name, 0, -1)
	data[len(data)-20] ^= 1
	backendtest.Put(w.t, w.target, name, data, upstream.PutOptions{Meta: info.Meta})
}

// forgeRow stores a base with nothing but a changed row of the last version that a client has used.
func (w *world) forgeRow(change func(*index.Object)) {
	s, n := w.current.store, w.lastUsed
	row, err := s.index.Version(n.Bucket, n.Key, index.VersionID(n.Version))
	w.must(err)
	change(row)
	plain, err := cbor.Marshal(index.Record{Name: n, Object: row})
	w.must(err)
	name := s.replicaName(index.ReplicaFile{Generation: s.index.LastGeneration() + 100, Base: true})
	backendtest.Put(w.t, w.target, name, w.keys.Seal(name, plain), upstream.PutOptions{})
}

func (w *world) wantFile(name string) {
	if !slices.Contains(w.filesOf(w.lastUsed), name) {
		w.fail("the gateway has deleted %s", name)
	}
}
