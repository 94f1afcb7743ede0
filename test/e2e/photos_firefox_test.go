package e2e

import (
	"testing"

	"coffer/test/testfirefox"
)

// This test needs libavcodec, because Firefox plays no MP4 without it.
func TestPhotosInFirefox(t *testing.T) {
	t.Parallel()
	tab := testfirefox.Start(t)
	must(t, tab.Resize(wideWindow, tallWindow))
	testPhotos(t, firefox{tab}, "the blue button and the Enter key mean Cancel")
}

// firefox is a [window].
type firefox struct{ tab *testfirefox.Tab }

func (f firefox) navigate(address string) { _ = f.tab.Navigate(address) }

func (f firefox) evaluate(expression string) (string, error) { return f.tab.Evaluate(expression) }

func (f firefox) screenshot(width int) ([]byte, error) {
	if err := f.tab.Resize(width, tallWindow); err != nil {
		return nil, err
	}
	return f.tab.Screenshot()
}
