package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/test/bench"
	"coffer/test/testminio"
)

// measurePlain records the time for downloading coffer's packs into files without decrypting or verifying them, which no restore of
// large files can beat.
func measurePlain(o tool, server *testminio.Server, step string) {
	packs, err := fs.Glob(os.DirFS(filepath.Join(server.Dir, "coffer")), "repo/*/packs/*/*")
	must(o.T, err)
	must(o.T, os.Mkdir(o.Path("plain"), 0o700))
	client := server.Client(o.T)
	bench.TouchMemory(o.Machine, int64(2.5**scale*(1<<30)))

	began := time.Now()
	var downloads errgroup.Group
	downloads.SetLimit(3)
	for _, name := range packs {
		url, err := client.PresignedGetObject(o.T.Context(), "coffer", name, time.Hour, nil)
		must(o.T, err)
		downloads.Go(func() error { return download(url.String(), o.Path("plain/"+path.Base(name))) })
	}
	must(o.T, downloads.Wait())
	wall := time.Since(began).Seconds()

	samples.Add("plain "+step+"/wall", wall)
	fmt.Printf("%-7s %-16s wall %7.2f s\n", "plain", step, wall)
	must(o.T, os.RemoveAll(o.Path("plain")))
}

// download writes the object at url to a new file, and syncs it.
func download(url, file string) error {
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

	// Hiding the file's ReadFrom makes the copy use the large buffer.
	_, err = io.CopyBuffer(struct{ io.Writer }{f}, resp.Body, make([]byte, 256<<10))
	return errors.Join(err, f.Sync(), f.Close())
}
