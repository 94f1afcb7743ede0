// Package jsonkeep reads and writes JSON objects without losing the fields that a later version of coffer has added.
//
// An embedded fallback field of encoding/json/v2 would not be enough in the stored structs themselves: they must stay comparable,
// and keyring/FORMAT.md breaks ties by their text with all fields sorted by name.
package jsonkeep

import (
	"cmp"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"maps"
)

// Unknown contains the fields of a JSON object that its struct lacks. It is comparable. The zero value has no fields.
type Unknown struct {
	object string // valid JSON, or empty
}

type fields map[string]json.RawMessage

func (f fields) unknown() Unknown {
	if len(f) == 0 {
		return Unknown{}
	}
	object, _ := json.Marshal(f) // never fails, because each value was decoded before
	return Unknown{string(object)}
}

func (u Unknown) fields() fields {
	all := make(fields)
	_ = json.Unmarshal([]byte(u.object), &all) // fails only for the zero value
	return all
}

// With merges the fields of u and other, with other taking precedence.
func (u Unknown) With(other Unknown) Unknown {
	all := u.fields()
	maps.Copy(all, other.fields())
	return all.unknown()
}

// Unmarshal is like [json.Unmarshal], but stores the JSON fields that the struct T does not declare in unknown.
func Unmarshal[T any](raw []byte, known *T, unknown *Unknown) error {
	all := struct {
		Known *T     `json:",embed"`
		Rest  fields `json:",embed"`
	}{Known: known}

	// Stored files keep their meaning only under the rules of version 1, which for example ignore the case of names.
	if err := jsonv2.Unmarshal(raw, &all, json.DefaultOptionsV1()); err != nil {
		return cmp.Or(json.Unmarshal(raw, known), err) // the first error describes T instead of the struct above
	}
	*unknown = all.Rest.unknown()
	return nil
}

// Marshal encodes a struct together with its unknown fields. It sorts the fields by name, so the result does not
// depend on which of them a program knows.
func Marshal(known any, unknown Unknown) ([]byte, error) {
	raw, err := json.Marshal(known)
	if err != nil {
		return nil, err
	}
	all := unknown.fields()
	if err := json.Unmarshal(raw, &all); err != nil {
		return nil, err
	}
	return json.Marshal(all)
}

// Version reads a format version from the named field of the JSON object raw, ignoring all other fields. It returns 0
// if the field is missing or not an integer.
func Version(raw []byte, name string) (version int) {
	var all fields
	if json.Unmarshal(raw, &all) != nil || json.Unmarshal(all[name], &version) != nil {
		return 0
	}
	return version
}
