package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"slices"

	"coffer/backup/pack"
	"coffer/backup/store"
	"coffer/backup/tree"
)

// CopyOptions say what to copy. The zero value works.
type CopyOptions struct {
	Forgotten bool // also copy forgotten snapshots whose data is still there, for example after a theft
	Progress  func(Progress)
}

// CopyInto copies the snapshots of r into another repository, which may have another backup key. All data is cut and
// encrypted again, so the storage cannot see which data the two repositories share. Snapshots that were copied before
// are skipped.
func (r *Repo) CopyInto(ctx context.Context, to *Repo, o CopyOptions) (BringReport, error) {
	if err := r.st.Refresh(ctx); err != nil {
		return BringReport{}, fmt.Errorf("copying: %w", err)
	}
	from := &fromRepo{r: r, forgotten: o.Forgotten}
	rep, err := to.bring(ctx, from, o.Progress)
	if err == nil {
		err = from.problem // all readable snapshots were copied
	}
	if err != nil {
		return rep, fmt.Errorf("copying: %w", err)
	}
	return rep, nil
}

type fromRepo struct {
	r         *Repo
	forgotten bool
	problem   error // set if some snapshots are missing or damaged
}

func (f *fromRepo) snapshots(ctx context.Context) ([]*foreignSnapshot, error) {
	l, err := f.r.list(ctx)
	if err != nil {
		return nil, err
	}
	if f.forgotten {
		if err := f.r.readSnapshots(ctx, l, l.removed); err != nil {
			return nil, err
		}
	}
	all := slices.DeleteFunc(shown(l.counted), func(s *Snapshot) bool { return s.Incomplete })
	f.r.memory.view(func(m *machineState) { // the copy of a thief's snapshot would count as this machine's
		all = slices.DeleteFunc(all, func(s *Snapshot) bool { return !m.owns(s) && s.in(m.History, m.Earlier, true) })
	})
	var out []*foreignSnapshot
	for _, s := range all {
		x := *s
		x.ID, x.Parent, x.generation, x.replaced = "", "", 0, nil
		x.name, x.first, x.replaces, x.beside = pack.Name{}, pack.Name{}, nil, nil
		x.Origin = cmp.Or(s.Origin, "coffer:"+s.first.String())
		out = append(out, &foreignSnapshot{x, f.entry(&s.root)})
	}
	f.problem = l.problem()
	return out, nil
}

// entry converts an entry of r.
func (f *fromRepo) entry(e *tree.Entry) foreignEntry {
	out := foreignEntry{Entry: *e, from: e}
	out.Content, out.Subtree = nil, [32]byte{}
	out.Flags &^= tree.Indirect
	switch e.Type {
	case tree.Dir:
		out.key = e.Subtree.String()
	case tree.File:
		h := sha256.New()
		for i := range e.Content {
			h.Write(e.Content[i][:])
		}
		var b []byte
		for _, x := range e.Holes { // the chunks depend on the holes, so compare these as well
			b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(x.Off)), uint64(x.Len))
		}
		h.Write(b)
		out.key = hex.EncodeToString(h.Sum(nil))
	}
	return out
}

func (f *fromRepo) dir(ctx context.Context, e *foreignEntry) ([]foreignEntry, error) {
	entries, err := f.r.st.Dir(ctx, e.from.(*tree.Entry).Subtree)
	if err != nil {
		return nil, err
	}
	out := make([]foreignEntry, len(entries))
	for i := range entries {
		out[i] = f.entry(&entries[i])
	}
	return out, nil
}

func (f *fromRepo) open(ctx context.Context, e *foreignEntry) io.Reader {
	spans, err := f.r.st.Spans(ctx, e.from.(*tree.Entry))
	return &dataReader{ctx: ctx, st: f.r.st, spans: spans, err: err}
}

// dataReader reads the data of a file, without its holes.
type dataReader struct {
	ctx   context.Context
	st    *store.Store
	spans []store.Span
	rest  []byte
	err   error
}

func (d *dataReader) Read(p []byte) (int, error) {
	for len(d.rest) == 0 && d.err == nil {
		switch {
		case len(d.spans) == 0:
			return 0, io.EOF
		case !d.spans[0].Hole:
			d.rest, d.err = d.st.Chunk(d.ctx, d.spans[0].ID, true)
		}
		d.spans = d.spans[1:]
	}
	if d.err != nil {
		return 0, d.err
	}
	n := copy(p, d.rest)
	d.rest = d.rest[n:]
	return n, nil
}
