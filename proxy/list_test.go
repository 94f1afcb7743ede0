package proxy

import (
	"encoding/xml"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"

	"coffer/test/need"
)

// TestPages: for all prefixes, delimiters, starts and page sizes, the pages together contain each name once, in order.
func TestPages(t *testing.T) {
	need.Slow(t)
	w := newBucket(t)
	random := rand.New(rand.NewPCG(4, 2))
	word := func(most int) string {
		var b strings.Builder
		for range random.IntN(most + 1) {
			b.WriteByte("ab/\x00\x7f"[random.IntN(5)])
		}
		return b.String()
	}
	var keys []string
	for len(keys) < 60 {
		if key := "k" + word(6); checkKey(key) == nil && !slices.Contains(keys, key) {
			keys = append(keys, key)
			w.must(testRequest{method: "PUT", path: "/bucket/" + escape(key)}, 200)
		}
	}
	slices.Sort(keys)
	for range 600 {
		prefix := ""
		delimiter := word(2)
		size := 1 + random.IntN(5)
		if random.IntN(2) == 0 {
			prefix = "k" + word(2)
		}
		after := ""
		if random.IntN(2) == 0 {
			after = keys[random.IntN(len(keys))]
		}
		var want []string
		for _, key := range keys {
			rest, ok := strings.CutPrefix(key, prefix)
			if !ok || key <= after {
				continue
			}
			if i := strings.Index(rest, delimiter); delimiter != "" && i >= 0 {
				if key = prefix + rest[:i+len(delimiter)]; key == after {
					continue
				}
				key = "prefix " + key
			}
			if len(want) == 0 || want[len(want)-1] != key {
				want = append(want, key)
			}
		}
		for _, version := range []string{"", "2"} {
			if got := w.pages(version, prefix, delimiter, after, size); !slices.Equal(got, want) {
				t.Errorf("prefix %q, delimiter %q, after %q, %d a page, version %q:\ngot  %q\nwant %q", prefix, delimiter, after, size, version, got, want)
			}
		}
	}
}

// pages lists the bucket page by page: keys and common prefixes in their order. Like the SDKs, it sends start-after
// with each request.
func (rc *rawClient) pages(version, prefix, delimiter, after string, size int) (all []string) {
	rc.t.Helper()
	decode := func(s string) string {
		s, err := url.PathUnescape(s)
		if err != nil {
			rc.t.Fatal(err)
		}
		return s
	}
	q := url.Values{"encoding-type": {"url"}, "prefix": {prefix}, "delimiter": {delimiter}, "max-keys": {fmt.Sprint(size)}, "marker": {after}}
	if version != "" {
		q.Del("marker")
		q.Set("list-type", version)
		q.Set("start-after", after)
	}
	for range 100 {
		var page struct {
			IsTruncated           bool
			NextMarker            string
			NextContinuationToken string
			Contents              []struct{ Key string }
			CommonPrefixes        []struct{ Prefix string }
		}
		if err := xml.Unmarshal(rc.must(testRequest{method: "GET", path: "/bucket", query: strings.ReplaceAll(q.Encode(), "+", "%20")}, 200).body, &page); err != nil {
			rc.t.Fatal(err)
		}
		type entry struct{ name, shown string }
		var entries []entry
		for _, c := range page.Contents {
			entries = append(entries, entry{decode(c.Key), decode(c.Key)})
		}
		for _, c := range page.CommonPrefixes {
			entries = append(entries, entry{decode(c.Prefix), "prefix " + decode(c.Prefix)})
		}
		slices.SortFunc(entries, func(a, b entry) int { return strings.Compare(a.name, b.name) })
		for _, e := range entries {
			all = append(all, e.shown)
		}
		if !page.IsTruncated {
			return all
		}
		if version == "" {
			q.Set("marker", decode(page.NextMarker))
		} else {
			q.Set("continuation-token", page.NextContinuationToken)
		}
	}
	return append(all, "... and so on")
}

// TestPagesWithoutEncoding: a client that does not request encoding-type=url gets each name once, although XML cannot
// contain all names.
func TestPagesWithoutEncoding(t *testing.T) {
	w := newBucket(t)
	for _, key := range []string{"a", "x\x01", "x1", "x2/\x02/y", "x2/\uffff", "z"} {
		w.must(testRequest{method: "PUT", path: "/bucket/" + escape(key)}, 200)
		w.startUpload("/bucket/" + escape(key))
	}
	for _, kind := range []struct{ query, marker, next string }{
		{"prefix=", "marker", "NextMarker"}, {"versions=", "key-marker", "NextKeyMarker"}, {"uploads=", "key-marker", "NextKeyMarker"},
	} {
		element := func(a testResponse, name string) string {
			_, rest, _ := strings.Cut(string(a.body), "<"+name+">")
			text, _, _ := strings.Cut(rest, "<")
			return text
		}
		q, got := "max-keys=1&max-uploads=1&"+kind.query, ""
		for marker := "a"; marker != "" && len(got) < 100; {
			a := w.must(testRequest{method: "GET", path: "/bucket", query: q + "&" + kind.marker + "=" + url.QueryEscape(marker)}, 200)
			got += " " + element(a, "Key")
			marker = element(a, kind.next)
		}
		if got != " x\ufffd x1 x2/\ufffd/y x2/\ufffd z" {
			t.Errorf("%s: got %q", kind.query, got)
		}
	}
}
