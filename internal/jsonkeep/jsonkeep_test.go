package jsonkeep

import "testing"

// Unknown values keep their bytes, and a known field that the program has cleared does not come back.
func TestRoundTrip(t *testing.T) {
	var known struct {
		B int `json:"b"`
		C int `json:"c,omitempty"`
	}
	var unknown Unknown
	raw := `{"z": {"y": 18446744073709551617, "x": []}, "C": 1, "b": 2, "a": null}`
	if err := Unmarshal([]byte(raw), &known, &unknown); err != nil {
		t.Fatal(err)
	}

	known.C = 0
	got, err := Marshal(known, unknown)
	if want := `{"a":null,"b":2,"z":{"y":18446744073709551617,"x":[]}}`; string(got) != want || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
}
