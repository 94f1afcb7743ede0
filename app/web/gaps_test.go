package web

import (
	"archive/zip"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"

	"coffer/internal/config"
)

// nestedSite has a folder inside the home folder, whose own backup is older than that of the home folder.
func nestedSite(t *testing.T) *site {
	t.Helper()
	s := emptySite(t)
	m := s.Machine()
	inner := config.Folder{Name: "~/work", Path: s.home("work")}
	save := func(f config.Folder) {
		o := m.BackupOptions(f)
		o.Sources = []string{"~", inner.Name}
		if _, _, err := m.Targets()[0].Backup(t.Context(), f, o); err != nil {
			t.Fatal(err)
		}
	}

	s.write("work/thesis", "january")
	save(inner)
	s.write("work/thesis", "june")
	save(m.Settings.Folders[0])
	return s
}

const newerGap = "A later backup has newer versions of 1 file."

func TestRestoreShowsGaps(t *testing.T) {
	s := nestedSite(t)
	body := s.restore(t, s.client(t), "/files", url.Values{"path": {"~/work"}})
	if !strings.Contains(body, newerGap+" Get them: <button") || !strings.Contains(body, `data-state="problem"`) {
		t.Error(body)
	}
}

func TestButtonRestoresSuggestedBackup(t *testing.T) {
	s := nestedSite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	form := url.Values{"path": {"~/work"}}
	contains := func(want string) {
		t.Helper()
		if got, err := os.ReadFile(s.home("work/thesis")); string(got) != want {
			t.Fatalf("got %q, %v; want %q\n%s", got, err, want, u.page)
		}
	}

	u.submitRestore("/files", form)
	contains("january")
	u.submitRestore(u.find(`(/files\?backup=\w+)" name="path" value="~/work"`), form)
	contains("june")
	undo := u.undoForm()
	u.submitRestore("/files?backup=0123456789", form)
	u.checkText("Nothing was changed", "This backup no longer exists")
	contains("june")
	u.submit("/files/undo", undo, http.StatusSeeOther)
	contains("january")
}

func TestDownloadHasInnerFolderAndGaps(t *testing.T) {
	s := nestedSite(t)
	_, body := s.get(t, s.client(t), "/files/download?path=~")
	archive, err := zip.NewReader(strings.NewReader(body), int64(len(body)))
	if err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]string{backupPath{Path: "~"}.Name() + "/work/thesis": "january", notesFile: newerGap} {
		got, err := fs.ReadFile(archive, name)
		if err != nil || !strings.HasPrefix(string(got), want) {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, want)
		}
	}
}
