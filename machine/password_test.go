package machine

import (
	"testing"
	"time"
)

func TestPasswordChecksBecomeRarer(t *testing.T) {
	set := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	checked := set.AddDate(0, 0, -3) // that was the previous password
	for _, day := range []int{7, 14, 28, 56, 112, 224, 404, 584} {
		checked = nextPasswordCheck(set, checked)
		if want := set.AddDate(0, 0, day); !checked.Equal(want) {
			t.Fatalf("the next check is at %v, want %v", checked, want)
		}
	}
}
