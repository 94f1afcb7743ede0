package seal

import (
	"fmt"
	"io"
	"testing"
)

func BenchmarkWrite(b *testing.B) {
	k := testKeys(b)
	for _, suite := range []Suite{SuiteAES, SuiteChaCha} {
		for _, size := range []int{1 << 10, 1 << 16, 16 << 20} {
			b.Run(fmt.Sprintf("suite%d/%d", suite, size), func(b *testing.B) {
				plain := make([]byte, size)
				b.SetBytes(int64(size))
				b.ReportAllocs()
				for b.Loop() {
					w := must(NewWriter(io.Discard, k, Options{Suite: suite}))
					must(w.Write(plain))
					must(w, w.Close())
				}
			})
		}
	}
}

func BenchmarkRead(b *testing.B) {
	k := testKeys(b)
	for _, size := range []int{1 << 10, 1 << 16, 16 << 20} {
		sealed := write(b, k, Options{}, make([]byte, size), 1<<20, Record{})
		m := &memory{b: sealed}
		o, err := OpenObject(b.Context(), m.source, int64(len(sealed)), k, "")
		if err != nil {
			b.Fatal(err)
		}
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			b.SetBytes(int64(size))
			b.ReportAllocs()
			for b.Loop() {
				r := must(o.NewReader(b.Context(), 0, -1))
				must(io.Copy(io.Discard, r))
				r.Close()
			}
		})
	}
}

func BenchmarkName(b *testing.B) {
	k := testKeys(b)
	for b.Loop() {
		k.HashName("bucket", "photos/2026/11/anna.jpg")
	}
}

func BenchmarkEnvelope(b *testing.B) {
	k := testKeys(b)
	for b.Loop() {
		s, err := k.SealEnvelope("bucket", "photos/anna.jpg", Envelope{Generation: 1})
		if err == nil {
			_, err = k.OpenEnvelope("bucket", "photos/anna.jpg", s)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}
