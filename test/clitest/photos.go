package clitest

import (
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/config"
)

// Album is the folder of the photos of [WithAlbum].
const Album = "files/my album"

// WithAlbum sets a person up who has an album with eight photos, and many other files.
func WithAlbum(t *testing.T) *User {
	t.Helper()
	p := WithFilesFolder(t)
	for i := range 8 {
		p.Write(fmt.Sprintf("%s/%d.jpg", Album, i), fmt.Sprint("photo ", i))
	}
	for i := range 20 {
		p.Write(fmt.Sprint("files/letter ", i), fmt.Sprint("letter ", i))
	}
	return p
}

// DeletePhotos deletes the first n photos of the album.
func (p *User) DeletePhotos(n int) {
	p.T.Helper()
	for i := range n {
		p.Check(os.Remove(p.Path(Album, fmt.Sprint(i, ".jpg"))))
	}
}

// LostPhotos is the number of photos of [WithPhotos].
const LostPhotos = 12

// PhotoName returns the path of a photo of [WithPhotos], relative to the home folder.
func PhotoName(i int) string { return fmt.Sprintf("files/album/%d.jpg", i) }

// WithPhotos sets a person up who has backed up an album, which makes up most of their files.
func WithPhotos(t *testing.T) *User {
	t.Helper()
	p := WithFilesFolder(t)
	for i := range LostPhotos {
		p.Write(PhotoName(i), fmt.Sprint("photo ", i))
	}
	p.Coffer(cli.ExitOK, "backup")
	return p
}

// EncryptAlbum replaces each photo by random bytes.
func (p *User) EncryptAlbum() {
	for i := range LostPhotos {
		p.Write(PhotoName(i), string(NoiseOf(uint64(i), 300)))
	}
}

// NoiseOf returns n random bytes, which depend only on the seed. No file format starts with the first one.
func NoiseOf(seed uint64, n int) []byte {
	random := rand.New(rand.NewPCG(seed, 1))
	data := make([]byte, n)
	for i := range data {
		data[i] = byte(random.Uint32())
	}
	if n > 0 {
		data[0] = 0xfe
	}
	return data
}

// WantAlbum checks that the photos of [WithPhotos] are intact below the folder in, which is relative to the home folder.
func (p *User) WantAlbum(in string) {
	p.T.Helper()
	for i := range LostPhotos {
		p.WantFile(filepath.Join(in, PhotoName(i)), fmt.Sprint("photo ", i))
	}
}

// KeepOnlyLastBackup sets the harshest retention policy.
func (p *User) KeepOnlyLastBackup() {
	p.Check(config.Edit(p.Open().File, func(u *config.Settings) { u.Keep = config.Keep{Monthly: 1} }))
}

// Contents returns the files of the backed-up folder, without those in Replaced.
func (p *User) Contents() map[string]string {
	files := make(map[string]string)
	top := os.DirFS(p.Path("files"))
	p.Check(fs.WalkDir(top, ".", func(name string, e fs.DirEntry, err error) error {
		if name == "Replaced" || strings.HasPrefix(name, "Later work ") {
			return fs.SkipDir
		}
		if err != nil || e.IsDir() {
			return err
		}
		data, err := fs.ReadFile(top, name)
		files[name] = string(data)
		return err
	}))
	return files
}

// WantContents compares [User.Contents] with want.
func (p *User) WantContents(want map[string]string) {
	p.T.Helper()
	if got := p.Contents(); !maps.Equal(got, want) {
		p.T.Errorf("the files are\n%.12q\nwant\n%.12q", got, want)
	}
}

var rewindHint = regexp.MustCompile(`coffer restore ~/files --at (\w+) --exact`)

// SuggestedRewind returns the ID in the rewind that an output suggests, or "".
func SuggestedRewind(output string) string {
	if found := rewindHint.FindStringSubmatch(output); found != nil {
		return found[1]
	}
	return ""
}

// WantLaterWork requires a file in the only folder of later work.
func (p *User) WantLaterWork(name, want string) {
	p.T.Helper()
	found, _ := filepath.Glob(p.Path("files/Later work *"))
	if len(found) != 1 {
		p.T.Fatalf("the folders of later work are %q", found)
	}
	p.WantFile(filepath.Join("files", filepath.Base(found[0]), name), want)
}
