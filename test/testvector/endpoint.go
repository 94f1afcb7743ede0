package testvector

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"

	"coffer/seal"
	"coffer/upstream"
)

// Endpoint stores the objects of a file in proxy/testdata in b. It returns their keys, and the current
// content of each S3 key.
func Endpoint(tb testing.TB, file string, b upstream.Backend) (keys *seal.Keys, current map[string]string) {
	var vectors struct {
		Key     []byte
		ID      seal.ID
		Current map[string]string
		Objects []struct {
			Name     string
			Bytes    []byte
			Metadata map[string]string
		}
	}
	raw, err := os.ReadFile(file)
	if err != nil {
		tb.Fatal(err)
	}
	if err := json.Unmarshal(raw, &vectors); err != nil {
		tb.Fatal(err)
	}

	for _, o := range vectors.Objects {
		_, err := b.Put(tb.Context(), o.Name, bytes.NewReader(o.Bytes), -1, upstream.PutOptions{Meta: o.Metadata})
		if err != nil {
			tb.Fatal(err)
		}
	}
	key, err := seal.KeyFromBytes(vectors.Key)
	if err != nil {
		tb.Fatal(err)
	}
	return key.Keys(vectors.ID), vectors.Current
}
