package room

import (
	"fmt"
	"maps"
	"path/filepath"
	"testing"

	"coffer/test/testfiles"
)

func TestAlbumThatFittedInPartIsOfferedWhole(t *testing.T) {
	home := t.TempDir()
	testfiles.Write(t, home, "Documents/letter", "")
	testfiles.Write(t, home, "Documents/video", "")
	video := filepath.Join(home, "Documents", "video")
	sizes := map[string]int64{video: 50}
	for i := range 30 {
		name := fmt.Sprint("Rome/", i)
		testfiles.Write(t, home, name, "")
		if i >= 10 {
			sizes[filepath.Join(home, name)] = 2
		}
	}

	// Excluding the camera's folder would drop far more saved photos than new ones.
	want := map[string]int64{video: 50, filepath.Join(home, "Rome"): 40}
	for i := range 30 {
		name := fmt.Sprint("Camera/", i)
		testfiles.Write(t, home, name, "")
		if i < 10 {
			sizes[filepath.Join(home, name)] = 2
			want[filepath.Join(home, name)] = 2
		}
	}

	mergeDirectories(sizes, func(path string) bool { return path == home })
	if !maps.Equal(sizes, want) {
		t.Errorf("got %v, want %v", sizes, want)
	}
}
