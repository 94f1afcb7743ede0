package web

import (
	"context"
	"crypto/sha256"
	"fmt"
	"image/jpeg"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.uber.org/zap"

	"coffer/backup/osfs"
	"coffer/daemon"
	"coffer/internal/config"
	"coffer/machine/catalog"
)

const (
	inventoryWait  = 250 * time.Millisecond // a page waits this long for a new inventory, and then shows the old one
	inventoryTTL   = time.Hour              // the oldest backup can expire without a new one being made
	inventoryRetry = time.Minute            // the life of an incomplete inventory
)

// inventory keeps a [catalog.Inventory] in memory, and renews it in the background when a page asks for it.
type inventory struct {
	ctx   context.Context
	cache catalog.InventoryCache // only the running renewal uses it

	mu      sync.Mutex
	latest  *catalog.Inventory
	backups string        // identifies the snapshots that latest describes
	started time.Time     // when its renewal began
	running chan struct{} // closed when the renewal ends; nil if none is running
}

// last returns the most recent inventory, or nil before the first one.
func (inv *inventory) last() *catalog.Inventory {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	return inv.latest
}

// wait returns when no renewal is running.
func (inv *inventory) wait() {
	inv.mu.Lock()
	running := inv.running
	inv.mu.Unlock()
	if running != nil {
		<-running
	}
}

// currentInventory returns the inventory of the backups in st or, if that takes too long, the previous one. An open
// overview is updated when the new one is ready.
func (w *Web) currentInventory(st daemon.Status) catalog.Inventory {
	if running := w.refreshInventory(st); running != nil {
		select {
		case <-running:
		case <-time.After(inventoryWait):
		}
	}
	if latest := w.inventory.last(); latest != nil {
		return *latest
	}
	return catalog.Inventory{}
}

// refreshInventory starts a renewal unless the inventory is current, and returns [inventory.running].
func (w *Web) refreshInventory(st daemon.Status) <-chan struct{} {
	var backups string
	for _, t := range st.Targets {
		for _, b := range t.Backups {
			backups += b.Folder + b.Snapshot
		}
	}

	v := w.inventory
	v.mu.Lock()
	defer v.mu.Unlock()
	current := backups == v.backups && time.Since(v.started) < inventoryTTL
	if current || v.running != nil {
		return v.running
	}

	v.backups = backups
	v.started = time.Now()
	v.running = make(chan struct{})
	go func() {
		next, err := v.cache.Inventory(v.ctx, w.config.Machine())
		if err != nil {
			// The overview omits what is unknown, and the checks report damage.
			w.log.Debug("web: the cache lacks a part of the latest backups", zap.Error(innermostError(err)))
		}

		v.mu.Lock()
		defer v.mu.Unlock()
		close(v.running)
		if err != nil {
			v.started = v.started.Add(inventoryRetry - inventoryTTL)
		}
		v.latest, v.running = &next, nil
	}()
	return v.running
}

// overviewPhotos returns the photos of inv that the overview may read from this machine. They must be in the home folder,
// because any other disk may be asleep. Root shows none, because other users control the paths that it would open.
func (w *Web) overviewPhotos(inv catalog.Inventory) []catalog.SavedFile {
	dir, err := os.UserHomeDir()
	if err != nil || w.config.User == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(inv.Photos), func(f catalog.SavedFile) bool {
		_, inside := config.Within(dir, f.Path)
		return !inside
	})
}

// photoLink returns the address of a photo of the inventory. It contains no path, so it cannot name any other file.
func photoLink(f catalog.SavedFile) string {
	sum := sha256.Sum256(fmt.Appendln(nil, f.Size, f.ModTime.UnixNano(), f.Path))
	return fmt.Sprintf("/photo/%x", sum[:16])
}

// photo serves a photo that the overview lists, from this machine's own copy. The response is empty if there is no
// such photo, or if that copy is no longer what was backed up.
func (w *Web) photo(rw http.ResponseWriter, r *http.Request) error {
	var listed []catalog.SavedFile
	if inv := w.inventory.last(); inv != nil {
		listed = w.overviewPhotos(*inv)
	}
	i := slices.IndexFunc(listed, func(f catalog.SavedFile) bool { return photoLink(f) == r.URL.Path })
	if i < 0 {
		rw.WriteHeader(http.StatusNoContent)
		return nil
	}

	f, err := openUnchanged(listed[i])
	if err != nil {
		rw.WriteHeader(http.StatusNoContent)
		return nil
	}
	defer f.Close()

	// Only the header is decoded, to protect the browser from a file that claims billions of pixels.
	size, err := jpeg.DecodeConfig(io.NewSectionReader(f, 0, previewBytes))
	if err != nil || int64(size.Width)*int64(size.Height) > previewPixels {
		rw.WriteHeader(http.StatusNoContent)
		return nil
	}
	return w.send(rw, filepath.Base(listed[i].Path), "image/jpeg", func() error {
		_, err := io.CopyN(rw, f, listed[i].Size)
		return err
	})
}

// openUnchanged opens the local copy of a saved file in the home folder. It fails unless that is a regular file with
// the saved size and modification time, which can be read without waking another disk or downloading it.
func openUnchanged(saved catalog.SavedFile) (*os.File, error) {
	dir, err := os.UserHomeDir()
	if err != nil {
		return nil, err
	}
	name, err := filepath.Rel(dir, saved.Path)
	if err != nil {
		return nil, err
	}
	if !onSameDisk(dir, name) || osfs.InCloud(saved.Path) {
		return nil, fs.ErrNotExist
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()

	info, err := root.Lstat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() != saved.Size || !info.ModTime().Equal(saved.ModTime) {
		return nil, fs.ErrNotExist
	}

	// The file may have been replaced since, even by a FIFO, which must not block the request.
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if opened, err := f.Stat(); err != nil || !os.SameFile(info, opened) {
		_ = f.Close() // read-only, so nothing can be lost
		return nil, fs.ErrNotExist
	}
	return f, nil
}

// onSameDisk reports whether the folders between dir and its file name are all on the file system of dir. It never looks
// inside another one.
func onSameDisk(dir, name string) bool {
	top, err := osfs.Open(dir)
	if err != nil {
		return false
	}
	defer top.Close()

	elements := strings.Split(name, string(filepath.Separator))
	for _, folder := range elements[:len(elements)-1] {
		dir = filepath.Join(dir, folder)
		if e, err := osfs.Stat(dir); err != nil || e.Device != top.Device() {
			return false
		}
	}
	return true
}
