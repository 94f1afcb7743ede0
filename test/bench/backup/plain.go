package main

import (
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"testing"
	"time"

	"github.com/zeebo/blake3"
	"golang.org/x/sync/errgroup"

	"coffer/test/bench"
	"coffer/test/testminio"
)

// measurePlain records two baselines for a restore of large files. "plain" only downloads coffer's packs into files, and
// "floor" also passes each byte through the cipher and the hash function.
func measurePlain(o tool, server *testminio.Server, step string) {
	measureDownload(o, server, "plain", step, func() io.Writer { return io.Discard })
	measureDownload(o, server, "floor", step, func() io.Writer { return newCryptoLoad(o.T) })
}

// cryptoLoad spends as much time on the bytes written to it as decrypting and verifying them would take.
type cryptoLoad struct {
	aead         cipher.AEAD
	hash         hash.Hash
	nonce, spare []byte
}

func newCryptoLoad(t testing.TB) *cryptoLoad {
	block, err := aes.NewCipher(make([]byte, 32))
	must(t, err)
	aead, err := cipher.NewGCM(block)
	must(t, err)
	return &cryptoLoad{aead: aead, hash: blake3.New(), nonce: make([]byte, aead.NonceSize())}
}

func (l *cryptoLoad) Write(p []byte) (int, error) {
	// In GCM, sealing and opening are the same work.
	l.spare = l.aead.Seal(l.spare[:0], l.nonce, p, nil)
	return l.hash.Write(p)
}

// measureDownload records the time for downloading coffer's packs into files. Each pack is also written to a new load.
func measureDownload(o tool, server *testminio.Server, name, step string, load func() io.Writer) {
	packs, err := fs.Glob(os.DirFS(filepath.Join(server.Dir, "coffer")), "repo/*/packs/*/*")
	must(o.T, err)
	must(o.T, os.Mkdir(o.Path("plain"), 0o700))
	client := server.Client(o.T)
	bench.TouchMemory(o.Machine, int64(2.5**scale*(1<<30)))

	began := time.Now()
	var downloads errgroup.Group
	downloads.SetLimit(3)
	for _, pack := range packs {
		url, err := client.PresignedGetObject(o.T.Context(), "coffer", pack, time.Hour, nil)
		must(o.T, err)
		also := load()
		downloads.Go(func() error { return download(url.String(), o.Path("plain/"+path.Base(pack)), also) })
	}
	must(o.T, downloads.Wait())
	wall := time.Since(began).Seconds()

	samples.Add(name+" "+step+"/wall", wall)
	fmt.Printf("%-7s %-16s wall %7.2f s\n", name, step, wall)
	must(o.T, os.RemoveAll(o.Path("plain")))
}

// download writes the object at url to also and to a new file, which it syncs.
func download(url, file string, also io.Writer) error {
	resp, err := http.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("downloading %s: %s", file, resp.Status)
	}

	f, err := os.Create(file)
	if err != nil {
		return err
	}

	_, err = io.CopyBuffer(io.MultiWriter(f, also), resp.Body, make([]byte, 256<<10))
	return errors.Join(err, f.Sync(), f.Close())
}
