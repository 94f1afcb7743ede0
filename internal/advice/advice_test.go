package advice

import (
	"encoding/json"
	"errors"
	"slices"
	"testing"

	"coffer/internal/action"
)

// Scripts read hints as strings.
func TestHintIsStringInJSON(t *testing.T) {
	hint := Do("Was it you?", action.TryPassword).Do("If not", action.ReplaceCard).Say("A name\nadds no line.")
	data, err := json.Marshal(hint)
	const want = `"Was it you? coffer password --try\nIf not: coffer password --new-card\nA name adds no line."`
	if err != nil || string(data) != want {
		t.Fatalf("got %s, %v", data, err)
	}

	var decoded Hint
	if err := json.Unmarshal(data, &decoded); err != nil || decoded.String() != hint.String() {
		t.Errorf("got %q, %v", decoded, err)
	}
}

func TestSharedHintStaysUnchanged(t *testing.T) {
	shared := slices.Grow(Say("First."), 1)
	one, two := shared.Say("One."), shared.Say("Two.")
	if one.Line() != "First. · One." || two.Line() != "First. · Two." {
		t.Errorf("got %q and %q", one, two)
	}
}

func TestStoredHint(t *testing.T) {
	restore := action.RestoreUnrestored.With(action.From("old"))
	hint := Do("Get it", restore.For("/a b").AsRoot()).Do("", action.Shell("ls  A")).Say("Done.")
	var stored Stored
	data, err := json.Marshal(Stored(hint))
	if err := errors.Join(err, json.Unmarshal(data, &stored)); err != nil || Hint(stored).String() != hint.String() {
		t.Errorf("%s is read as %q: %v", data, stored, err)
	}
	if !Hint(stored).Offers(restore) {
		t.Error("the action is lost")
	}
}
