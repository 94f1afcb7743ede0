package bucket

import (
	"crypto/sha256"
	"encoding/base64"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"coffer/upstream"
)

const bucketTags = "<Tagging><TagSet><Tag><Key>team</Key><Value>blue</Value></Tag></TagSet></Tagging>"

func TestSettingsOfCreatedBucket(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	must(0, f.client.EnableVersioning(ctx, "photos"))
	must(0, f.client.putSettings(ctx, Settings{Tagging: bucketTags}))
	want := must(f.client.settings(ctx))
	s := f.backUp()
	must(0, f.client.RemoveBucket(ctx, "photos"))

	f.write(f.prepare(s, "/", Exact), Result{})
	if got := must(f.client.settings(ctx)); len(got) != 2 || !maps.Equal(got, want) {
		t.Fatalf("the new bucket has the settings %q, want %q", got, want)
	}

	// An existing bucket keeps its own.
	must(0, f.client.SuspendVersioning(ctx, "photos"))
	want = must(f.client.settings(ctx))
	r := f.prepare(s, "/", Exact)
	f.write(r, Result{})
	if got := must(f.client.settings(ctx)); !maps.Equal(got, want) || !slices.Equal(r.OtherSettings, []Setting{Versioning}) {
		t.Errorf("the existing bucket has the settings %q, and %q are reported", got, r.OtherSettings)
	}
}

// identity returns the ETag and the checksum of an object.
func (f *fixture) identity(key string) headers {
	h := make(headers)
	for name, values := range must(f.client.exchange(f.t.Context(), request{method: http.MethodHead, key: key, header: withChecksum})).Header {
		if name == "Etag" || strings.HasPrefix(name, checksumPrefix) {
			h[name] = values[0]
		}
	}
	return h
}

func TestChecksumsAndETagsReturn(t *testing.T) {
	f := newFixture(t)
	sum := sha256.Sum256([]byte("invoice"))
	f.put("sha256", "invoice", headers{checksumPrefix + "Sha256": base64.StdEncoding.EncodeToString(sum[:])})
	f.put("default", "invoice", nil)
	for key, h := range map[string]headers{
		"parts":     {},
		"composite": {algorithmHeader: "SHA256"},
		"full":      {algorithmHeader: "CRC32", checksumTypeHeader: "FULL_OBJECT"},
	} {
		content := bodyOf(strings.Repeat("x", upstream.MinPart+10))
		must(f.client.putInParts(t.Context(), key, h, nil, content, []int64{upstream.MinPart + 3, 7}))
	}

	s := f.backUp()
	want := make(map[string]headers)
	for _, o := range must(f.client.list(t.Context(), "")) {
		want[o.key] = f.identity(o.key)
		f.delete(o.key)
	}

	// The same content without its checksum is another object.
	f.put("sha256", "invoice", nil)
	f.write(f.prepare(s, "/", Replace), Result{Created: 4, Replaced: 1})
	for key, h := range want {
		if got := f.identity(key); len(got) != 3 || !maps.Equal(got, h) {
			t.Errorf("%s has %q, want %q", key, got, h)
		}
	}
	f.write(f.prepare(s, "/", Exact), Result{})
}

func TestPartSizes(t *testing.T) {
	sizes := []int64{8, 8, 8, 9, 0}
	if got := must(partsFor(33, encodeParts(sizes))); !slices.Equal(got, sizes) {
		t.Errorf("got %d, want %d", got, sizes)
	}
	for _, invalid := range []string{"8x4", "8x5", "33", "34x1,-1x1", "0x99999999999,33x1", "33x1,"} {
		if _, err := partsFor(33, invalid); err == nil {
			t.Errorf("%q is accepted", invalid)
		}
	}
}
