// Image builds a container image and writes it as an OCI layout in a tar file.
//
//	image PROGRAMS FILES OUT
//
// The programs in the folder PROGRAMS go to /usr/bin, and the files in FILES are added under their relative paths.
// Metadata comes from the environment variables NAME (coffer or coffer-vault), VERSION, GOARCH, ADDRESS and
// SOURCE_DATE_EPOCH. The tar file also contains a manifest.json, because Docker before version 25 cannot read an OCI layout.
package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// service describes what an image runs.
type service struct {
	command []string
	probe   []string // the health check; the images have neither a shell nor curl
	setting string   // the environment variable that points the program to its volume
	volume  string
	user    int // owns the volume
}

var services = map[string]service{
	"coffer": {
		command: []string{"coffer", "container"},
		probe:   []string{"coffer", "container", "probe"},
		setting: "COFFER_CONFIG=/coffer/coffer.toml",
		volume:  "/coffer",
	},
	"coffer-vault": {
		command: []string{"coffer-vault", "up", "--foreground"},
		probe:   []string{"coffer-vault", "probe"},
		setting: "COFFER_VAULT_DIR=/vault",
		volume:  "/vault",
		user:    65532,
	},
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("image: ")
	if len(os.Args) != 4 {
		log.Fatal("usage: image PROGRAMS FILES OUT")
	}
	if err := write(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		log.Fatal(err)
	}
}

func write(programs, others, out string) error {
	s, ok := services[os.Getenv("NAME")]
	if !ok {
		return fmt.Errorf("there is no image named %q", os.Getenv("NAME"))
	}
	name := os.Getenv("NAME") + ":latest"

	seconds, err := strconv.ParseInt(os.Getenv("SOURCE_DATE_EPOCH"), 10, 64)
	if err != nil {
		return err
	}
	created := time.Unix(seconds, 0).UTC()
	img, err := s.build(programs, others, created)
	if err != nil {
		return err
	}

	dir, err := os.MkdirTemp("", "image-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	l, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	err = l.AppendImage(img, layout.WithPlatform(v1.Platform{OS: "linux", Architecture: os.Getenv("GOARCH")}),
		layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": "latest", "io.containerd.image.name": "docker.io/library/" + name}))
	if err != nil {
		return err
	}

	m, err := img.Manifest()
	if err != nil {
		return err
	}
	blob := func(d v1.Descriptor) string { return "blobs/sha256/" + d.Digest.Hex }
	old, err := json.Marshal([]any{map[string]any{"Config": blob(m.Config), "RepoTags": []string{name}, "Layers": []string{blob(m.Layers[0])}}})
	if err != nil {
		return err
	}
	if err := l.WriteFile("manifest.json", old, 0o644); err != nil {
		return err
	}

	f, err := os.Create(out)
	if err != nil {
		return err
	}
	defer f.Close()
	a := newArchive(f, created)
	if err := a.folder(dir, ""); err != nil {
		return err
	}
	if err := a.Close(); err != nil {
		return err
	}
	return f.Close()
}

// build makes an image with one layer.
func (s service) build(programs, others string, created time.Time) (v1.Image, error) {
	var files bytes.Buffer
	a := newArchive(&files, created)
	if err := a.folder(programs, "usr/bin/"); err != nil {
		return nil, err
	}
	if err := a.folder(others, ""); err != nil {
		return nil, err
	}

	var roots bytes.Buffer
	for r := range bundle.Roots() {
		if err := pem.Encode(&roots, &pem.Block{Type: "CERTIFICATE", Bytes: r.Certificate}); err != nil {
			return nil, err
		}
	}
	if err := a.file("etc/passwd", 0o644, []byte("root:x:0:0:root:/coffer:/sbin/nologin\n")); err != nil {
		return nil, err
	}
	if err := a.file("etc/ssl/certs/ca-certificates.crt", 0o644, roots.Bytes()); err != nil {
		return nil, err
	}
	if err := a.WriteHeader(&tar.Header{Name: "tmp/", Typeflag: tar.TypeDir, Mode: 0o1777, ModTime: created}); err != nil {
		return nil, err
	}
	// Docker gives a new volume the owner of this folder.
	volume := &tar.Header{Name: s.volume[1:] + "/", Typeflag: tar.TypeDir, Mode: 0o755, Uid: s.user, Gid: s.user, ModTime: created}
	if err := a.WriteHeader(volume); err != nil {
		return nil, err
	}
	if err := a.Close(); err != nil {
		return nil, err
	}

	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(files.Bytes())), nil
	}, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}
	config := &v1.ConfigFile{
		OS: "linux", Architecture: os.Getenv("GOARCH"), Created: v1.Time{Time: created}, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Cmd:     s.command,
			User:    fmt.Sprintf("%d:%[1]d", s.user),
			Env:     []string{"PATH=/usr/bin", "HOME=" + s.volume, s.setting},
			Volumes: map[string]struct{}{s.volume: {}},
			Labels:  map[string]string{"org.opencontainers.image.url": os.Getenv("ADDRESS"), "org.opencontainers.image.version": os.Getenv("VERSION")},
			Healthcheck: &v1.HealthConfig{
				Test:        append([]string{"CMD"}, s.probe...),
				Interval:    30 * time.Second,
				StartPeriod: 2 * time.Minute,
			},
		},
	}
	img, err := mutate.ConfigFile(mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON), config)
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(img, layer)
}

// archive writes files that belong to root.
type archive struct {
	*tar.Writer
	time    time.Time
	written map[string]bool // the names of the entries
}

func newArchive(w io.Writer, created time.Time) *archive {
	return &archive{Writer: tar.NewWriter(w), time: created, written: map[string]bool{".": true}}
}

// WriteHeader starts an entry, after adding its missing parents. Docker 20 would create them so that only root can enter.
func (a *archive) WriteHeader(h *tar.Header) error {
	name := path.Clean(h.Name)
	if parent := path.Dir(name); !a.written[parent] {
		if err := a.WriteHeader(&tar.Header{Name: parent + "/", Typeflag: tar.TypeDir, Mode: 0o755, ModTime: a.time}); err != nil {
			return err
		}
	}
	a.written[name] = true
	return a.Writer.WriteHeader(h)
}

func (a *archive) file(name string, mode int64, content []byte) error {
	if err := a.WriteHeader(&tar.Header{Name: name, Mode: mode, Size: int64(len(content)), ModTime: a.time}); err != nil {
		return err
	}
	_, err := a.Write(content)
	return err
}

// folder writes the files in dir in the order of their names, and puts prefix before each name.
func (a *archive) folder(dir, prefix string) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		name = prefix + filepath.ToSlash(name)
		if to, err := os.Readlink(path); err == nil {
			return a.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: to, Mode: 0o777, ModTime: a.time})
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		return a.file(name, int64(info.Mode().Perm()), content)
	})
}
