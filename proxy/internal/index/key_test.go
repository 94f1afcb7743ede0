package index

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"coffer/seal"
)

// FuzzNames: the keys of rows sort like the names, and contain them.
func FuzzNames(f *testing.F) {
	f.Add("a", "a/b")
	f.Add("a\x00", "a\x00\xff")
	f.Add("", "\x00\x01")
	f.Add("a//b", "../%2F")
	f.Fuzz(func(t *testing.T, a, b string) {
		if len(a) > 1024 || len(b) > 1024 {
			return
		}
		ka, kb := versionKey(rowObject, "bucket", a, 7), versionKey(rowObject, "bucket", b, 7)
		if strings.Compare(a, b) != bytes.Compare(ka, kb) {
			t.Errorf("%q and %q are in another order than their keys", a, b)
		}
		name, err := parseNameKey(ka, "bucket")
		if err != nil || name != a {
			t.Errorf("%q came back as %q, %v", a, name, err)
		}
		if strings.HasPrefix(b, a) != bytes.HasPrefix(kb, prefixKey(rowObject, "bucket", a)) {
			t.Errorf("%q is a prefix of %q, or this is true for their keys, but not both", a, b)
		}
		if s := successor(prefixKey(rowObject, "bucket", a)); s != nil && bytes.Compare(s, kb) <= 0 && strings.HasPrefix(b, a) {
			t.Errorf("the successor of %q is before %q", a, b)
		}
	})
}

// TestPages compares listings with a simple model, for every size of a page.
func TestPages(t *testing.T) {
	keys := seal.NewKey().Keys(seal.NewID())
	ix, complete, err := Open(t.TempDir(), keys, 0)
	if err != nil || complete {
		t.Fatalf("complete %v, %v", complete, err)
	}
	defer ix.Close()
	names := []string{"/", "a", "a/", "a/b", "a/b/c", "a0", "b\x00", "b//", "b//c", "c/deleted", "d"}
	c := ix.NewBatch()
	for _, name := range names {
		for version := range 2 {
			generation, err := ix.NextGeneration()
			if err != nil {
				t.Fatal(err)
			}
			c.PutUpload("bucket", name, &Upload{ID: fmt.Sprint(version)})
			c.ReplaceObject("bucket", name, nil, &Object{Generation: generation, Version: fmt.Sprint(version), DeleteMarker: name == "c/deleted" && version == 1}, nil)
		}
	}
	if err := c.Commit(); err != nil {
		t.Fatal(err)
	}
	for _, prefix := range []string{"", "a", "a/", "b/", "x"} {
		for _, delimiter := range []string{"", "/", "b"} {
			q := Query{Prefix: prefix, Delimiter: delimiter}
			var want, wantVersions []string
			add := func(list []string, entry string) []string {
				if len(list) > 0 && list[len(list)-1] == entry && strings.HasPrefix(entry, "*") {
					return list
				}
				return append(list, entry)
			}
			for _, name := range names {
				if !strings.HasPrefix(name, prefix) {
					continue
				}
				entry := name
				if common := q.CommonPrefix(name); common != "" {
					entry = "*" + common
				}
				if name != "c/deleted" {
					want = add(want, entry)
				}
				wantVersions = add(add(wantVersions, entry), entry)
			}
			for q.Max = 1; q.Max < 4; q.Max++ {
				if got := pages(t, q, func(q Query, _ string) (Page, error) { return ix.List("bucket", q) }); !slices.Equal(got, want) {
					t.Errorf("%+v:\ngot  %q\nwant %q", q, got, want)
				}
				if got := pages(t, q, func(q Query, id string) (Page, error) { return ix.Versions("bucket", q, id) }); !slices.Equal(got, wantVersions) {
					t.Errorf("versions, %+v:\ngot  %q\nwant %q", q, got, wantVersions)
				}
				if got := pages(t, q, func(q Query, id string) (Page, error) { return ix.Uploads("bucket", q, id) }); !slices.Equal(got, wantVersions) {
					t.Errorf("uploads, %+v:\ngot  %q\nwant %q", q, got, wantVersions)
				}
			}
		}
	}
}

// pages collects all pages of a listing. Common prefixes begin with "*".
func pages(t *testing.T, q Query, list func(q Query, id string) (Page, error)) (all []string) {
	t.Helper()
	for id := ""; ; {
		page, err := list(q, id)
		if err != nil {
			t.Fatal(err)
		}
		var shown []string
		for _, e := range page.Entries {
			shown = append(shown, e.Key)
		}
		for _, prefix := range page.Prefixes {
			shown = append(shown, "*"+prefix)
		}
		slices.SortStableFunc(shown, func(a, b string) int { return strings.Compare(strings.TrimPrefix(a, "*"), strings.TrimPrefix(b, "*")) })
		all = append(all, shown...)
		if !page.Truncated || len(all) > 100 {
			return all
		}
		q.After, id = page.Last, page.LastID
	}
}
