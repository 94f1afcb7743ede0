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
func (u *User) DeletePhotos(n int) {
	u.T.Helper()
	for i := range n {
		u.Check(os.Remove(u.Path(Album, fmt.Sprint(i, ".jpg"))))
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
func (u *User) EncryptAlbum() {
	for i := range LostPhotos {
		u.Write(PhotoName(i), string(NoiseOf(uint64(i), 300)))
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
func (u *User) WantAlbum(in string) {
	u.T.Helper()
	for i := range LostPhotos {
		u.WantFile(filepath.Join(in, PhotoName(i)), fmt.Sprint("photo ", i))
	}
}

// KeepOnlyLastBackup sets the harshest retention policy.
func (u *User) KeepOnlyLastBackup() {
	u.Check(config.Edit(u.Open().File, func(s *config.Settings) { s.Keep = config.Keep{Monthly: 1} }))
	m := u.Open()
	u.Check(m.ConfirmKeep(m.Settings.Keep))
}

// Contents returns the files of the backed-up folder, without those in Replaced.
func (u *User) Contents() map[string]string {
	files := make(map[string]string)
	top := os.DirFS(u.Path("files"))
	u.Check(fs.WalkDir(top, ".", func(name string, e fs.DirEntry, err error) error {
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
func (u *User) WantContents(want map[string]string) {
	u.T.Helper()
	if got := u.Contents(); !maps.Equal(got, want) {
		u.T.Errorf("the files are\n%.12q\nwant\n%.12q", got, want)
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
func (u *User) WantLaterWork(name, want string) {
	u.T.Helper()
	found, _ := filepath.Glob(u.Path("files/Later work *"))
	if len(found) != 1 {
		u.T.Fatalf("the folders of later work are %q", found)
	}
	u.WantFile(filepath.Join("files", filepath.Base(found[0]), name), want)
}

// DeleteAlbum deletes the photos of [WithPhotos], and makes the backup that reports it.
func (u *User) DeleteAlbum() {
	u.T.Helper()
	u.Check(os.RemoveAll(u.Path("files/album")))
	u.WantOutput("! 12 files disappeared from ~/files/album today", cli.ExitOK, "backup")
}
