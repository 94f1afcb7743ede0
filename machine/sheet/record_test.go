package sheet

import "testing"

// Someone who has recovered with the card on their disk has no old printout to destroy.
func TestReplacesOnlyPrintedCard(t *testing.T) {
	printed := Page{ID: "card", Servers: []Server{{Address: "192.168.1.20"}}}
	onDisk := Page{ID: "card"}

	for want, old := range map[bool]Page{true: printed, false: onDisk} {
		dir := t.TempDir()
		if err := RecordCard(dir, old); err != nil {
			t.Fatal(err)
		}
		if got := Replaces(dir, printed); got != want {
			t.Errorf("after %+v, Replaces returns %v", old, got)
		}
	}
}
