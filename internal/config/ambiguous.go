package config

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"coffer/internal/human"
)

// IgnoresKeep reports whether a rule of the retention policy is among s.Ignored. Everything is then kept, because the other
// rules alone would delete what that one was meant to protect.
func (s *Settings) IgnoresKeep() bool {
	return slices.ContainsFunc(s.Ignored, func(e *Error) bool { return IsKeepSetting(e.Field) })
}

// ignoreAmbiguous resets the values in s whose unit is unclear, and lists them in s.Ignored. They are not errors, because
// release 1.0.0-rc.5 accepted them, and its settings must load both here and from a backup. s must have been decoded from d.
//
// The decoder stores a TOML integer in any integer type without calling UnmarshalText, so only a second, untyped decoding
// shows what the user has written.
func (d *document) ignoreAmbiguous(s *Settings) error {
	var written map[string]any
	if err := toml.Unmarshal([]byte(d.text), &written); err != nil {
		return &Error{File: d.file, Err: err}
	}

	eachValue(reflect.ValueOf(s).Elem(), written, "", func(field string, v reflect.Value, written any) {
		if err := checkUnit(field, v.Interface(), written); err != nil {
			s.Ignored = append(s.Ignored, d.errorIn(field, err))
			v.SetZero()
		}
	})
	return nil
}

// eachValue visits the values in v that the file sets, in the order of the struct's fields. written is the untyped
// counterpart of v, and field is its name, such as "folder[1].quiet".
func eachValue(v reflect.Value, written any, field string, visit func(field string, v reflect.Value, written any)) {
	switch v.Kind() {
	case reflect.Struct:
		table, _ := written.(map[string]any)
		for i := range v.NumField() {
			name, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("toml"), ",")
			for key, value := range table {
				// The decoder ignores the case of keys.
				if name != "" && name != "-" && strings.EqualFold(key, name) {
					eachValue(v.Field(i), value, strings.TrimPrefix(field+"."+name, "."), visit)
				}
			}
		}
	case reflect.Slice:
		list, isList := written.([]any)
		if !isList {
			list = []any{written}
		}
		for i := range min(v.Len(), len(list)) {
			eachValue(v.Index(i), list[i], fmt.Sprintf("%s[%d]", field, i), visit)
		}
	default:
		visit(field, v, written)
	}
}

// obviousBytes is the smallest size that needs no unit, because nobody writes a million megabytes.
const obviousBytes = 1e6

// checkUnit returns an error if the user may have meant something else than value by what they have written.
func checkUnit(field string, value, written any) error {
	text := fmt.Sprint(written)
	number, isInteger := written.(int64)
	needsUnit := func(example string) error { return fmt.Errorf("%s has no unit: write it as in %q", text, example) }

	switch value.(type) {
	case Duration:
		if isInteger && number != 0 {
			return needsUnit("10min")
		}
		if IsKeepSetting(field) && mayBeMonths(text) {
			return human.MinutesOrMonths(text)
		}

	case Interval:
		if isInteger && number == 0 {
			return errors.New(`0 could mean always or never: write "never", or a duration such as "3d"`)
		}
		if isInteger && number > 0 {
			return needsUnit("3d")
		}

	case Clock:
		if isInteger && number != 0 {
			return fmt.Errorf(`%d is not a time of day: write it as in "08:00"`, number)
		}

	case Size, *Size:
		if isSmallNumber(text) || number < 0 {
			return needsUnit("500MB")
		}

	case Budget:
		if isSmallNumber(text) || (isInteger && number <= 0) {
			return needsUnit("10GB")
		}

	case Rate:
		if isSmallNumber(strings.TrimSuffix(text, "/s")) || number != 0 {
			return needsUnit("500KB/s")
		}
	}
	return nil
}

// ParseSize parses a size by the rules of the settings file, so it refuses a small number without a unit.
func ParseSize(text string) (size Size, err error) {
	if err := size.UnmarshalText([]byte(text)); err != nil {
		return 0, err
	}
	return size, checkUnit("", size, text)
}

// mayBeMonths reports whether a duration ends with an "m" that no hours before it identify as minutes.
func mayBeMonths(duration string) bool {
	return strings.HasSuffix(strings.TrimSpace(duration), "m") && !strings.ContainsAny(duration, "hH")
}

// isSmallNumber reports whether a size has no unit, and needs one.
func isSmallNumber(size string) bool {
	n, err := strconv.ParseFloat(strings.TrimSpace(size), 64)
	return err == nil && n != 0 && n < obviousBytes
}
