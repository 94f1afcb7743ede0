package cli

import (
	"testing"

	"coffer/internal/ask"
)

func TestPaperNeedsSafePlace(t *testing.T) {
	t.Setenv("DISPLAY", ":0")
	t.Setenv("XDG_RUNTIME_DIR", t.TempDir())
	if mayOpenPDF(ask.Question{}) {
		t.Error("the terminal opens papers without knowing what is backed up")
	}
	for _, safe := range []bool{false, true} {
		if got := mayOpenPDF(ask.Question{MayHoldPaper: func(string) bool { return safe }}); got != safe {
			t.Errorf("got %v, want %v", got, safe)
		}
	}
}
