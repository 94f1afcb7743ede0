package jsonkeep

import (
	"encoding/json"
	"testing"
)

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

// Version 2 of package json would reject or misread these objects by default.
func TestRulesOfVersion1(t *testing.T) {
	for raw, want := range map[string]string{
		`null`:                            `{"a_b":""}`,
		`{"A_B": "known", "ab": "other"}`: `{"a_b":"known","ab":"other"}`,
		`{"a_b": "1", "a_b": "2"}`:        `{"a_b":"2"}`,
		`{"x": {"y": 1}, "x": {"z": 2}}`:  `{"a_b":"","x":{"z":2}}`,
		`{"Known": 1, "Rest": 2, "": 3}`:  `{"":3,"Known":1,"Rest":2,"a_b":""}`,
		"{\"a_b\": \"not UTF-8: \xff\"}":  "{\"a_b\":\"not UTF-8: \ufffd\"}",
	} {
		var known struct {
			AB string `json:"a_b"`
		}
		var unknown Unknown
		if err := Unmarshal([]byte(raw), &known, &unknown); err != nil {
			t.Errorf("%s: %v", raw, err)
		}
		if got, err := Marshal(known, unknown); string(got) != want || err != nil {
			t.Errorf("%s: got %s, %v; want %s", raw, got, err, want)
		}
	}
}

type Inner struct {
	A int `json:"a"`
}

type outer struct {
	Inner
	B int `json:"b"`
}

// The fields of an embedded struct are known, so they do not come back from the unknown ones either.
func TestEmbeddedStruct(t *testing.T) {
	var known outer
	var unknown Unknown
	if err := Unmarshal([]byte(`{"a": 1, "b": 2, "c": 3}`), &known, &unknown); err != nil {
		t.Fatal(err)
	}
	if known != (outer{Inner{1}, 2}) || unknown.object != `{"c":3}` {
		t.Errorf("got %+v and %s", known, unknown.object)
	}
}

func TestErrorsAreThoseOfPackageJSON(t *testing.T) {
	for _, raw := range []string{`[]`, `"text"`, `{"a": "1"}`, `{"b": 1.5}`, `{"b": 1`, `{} {}`, ``} {
		want := json.Unmarshal([]byte(raw), new(outer))
		if err := Unmarshal([]byte(raw), new(outer), new(Unknown)); err == nil || err.Error() != want.Error() {
			t.Errorf("%s: got %v, want %v", raw, err, want)
		}
	}
}
