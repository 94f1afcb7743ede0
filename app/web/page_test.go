package web

import (
	"fmt"
	"testing"

	"coffer/internal/action"
	"coffer/upstream"
	"coffer/upstream/layout"
)

func TestReadOnlyTargetSuggestsMove(t *testing.T) {
	for _, cause := range []error{upstream.ErrWriteProtected, layout.ErrDownload} {
		if page := explain(fmt.Errorf("writing: %w", cause)); !page.Hint.Offers(action.MoveTarget) {
			t.Errorf("%v gives %+v", cause, page)
		}
	}
}
