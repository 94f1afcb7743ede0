package s3

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Policy is an S3 POST policy, which states what the signer of an upload form allows.
type Policy struct {
	MinSize int64 // of the file, in bytes
	MaxSize int64

	expiration time.Time
	conditions []policyCondition
}

// policyCondition restricts the value of one field.
type policyCondition struct {
	operator string // equals or startsWith
	field    string // in lower case
	value    string
}

// The operators of conditions.
const (
	equals      = "eq"
	startsWith  = "starts-with"
	lengthRange = "content-length-range"
)

// ParsePolicy reads a policy, which is JSON in base64.
func ParsePolicy(document string) (*Policy, error) {
	raw, err := base64.StdEncoding.DecodeString(document)
	if err != nil {
		return nil, badPolicy("invalid Base64 encoding.")
	}

	// Use a map, because struct fields would be matched case-insensitively.
	var members map[string]json.RawMessage
	if err := json.Unmarshal(raw, &members); err != nil {
		return nil, badPolicy("Invalid JSON.")
	}

	policy := &Policy{MaxSize: math.MaxInt64}
	if err := json.Unmarshal(members["expiration"], &policy.expiration); err != nil {
		return nil, badPolicy("'expiration' must be a time such as 2030-01-02T15:04:05Z.")
	}

	var conditions []any
	decoder := json.NewDecoder(bytes.NewReader(members["conditions"]))
	decoder.UseNumber()
	if err := decoder.Decode(&conditions); err != nil {
		return nil, badPolicy("'conditions' must be a List.")
	}
	for _, condition := range conditions {
		if err := policy.add(condition); err != nil {
			return nil, err
		}
	}
	return policy, nil
}

// add reads one condition: {"field": "value"}, ["eq", "$field", "value"], ["starts-with", "$field", "value"] or
// ["content-length-range", MIN, MAX].
func (p *Policy) add(condition any) error {
	// The form {"field": "value"} is short for "eq".
	if short, ok := condition.(map[string]any); ok && len(short) == 1 {
		for field, value := range short {
			condition = []any{equals, "$" + field, value}
		}
	}
	list, _ := condition.([]any)
	if len(list) != 3 {
		return badPolicy("a condition must have one property or three elements.")
	}

	operator := strings.ToLower(fmt.Sprint(list[0]))
	switch operator {
	case equals, startsWith:
		field, isField := strings.CutPrefix(strings.ToLower(fmt.Sprint(list[1])), "$")
		value, isString := list[2].(string)
		if !isField || !isString {
			return badPolicy("%s needs a $field and a string.", operator)
		}
		p.conditions = append(p.conditions, policyCondition{operator: operator, field: field, value: value})
	case lengthRange:
		// Clients write a size as a number or as a string.
		least, leastErr := strconv.ParseUint(fmt.Sprint(list[1]), 10, 63)
		most, mostErr := strconv.ParseUint(fmt.Sprint(list[2]), 10, 63)
		if leastErr != nil || mostErr != nil {
			return badPolicy("%s needs two sizes in bytes.", operator)
		}
		p.MinSize = max(p.MinSize, int64(least))
		p.MaxSize = min(p.MaxSize, int64(most))
	default:
		return badPolicy("unknown operation '%s'.", operator)
	}
	return nil
}

// Check returns an error unless the fields of a form meet all conditions, and each field has a condition. The names of
// the fields must be in lower case. The caller checks the size of the file.
func (p *Policy) Check(fields map[string]string, now time.Time) error {
	if now.After(p.expiration) {
		return deniedByPolicy("Policy expired.")
	}

	// The signature and the policy need no condition, because the policy cannot contain them.
	allowed := map[string]bool{"x-amz-signature": true, "policy": true, "awsaccesskeyid": true, "signature": true}
	for _, c := range p.conditions {
		if !c.holds(fields[c.field]) {
			return deniedByPolicy("Policy Condition failed: %s of $%s is %q", c.operator, c.field, c.value)
		}
		allowed[c.field] = true
	}

	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !allowed[name] && !strings.HasPrefix(name, "x-ignore-") {
			return deniedByPolicy("Extra input fields: %s", name)
		}
	}
	return nil
}

// holds reports whether a field with this value meets the condition.
func (c policyCondition) holds(value string) bool {
	switch {
	case c.operator == equals:
		return value == c.value
	case c.field != "content-type":
		return strings.HasPrefix(value, c.value)
	}

	// Browsers use the last type of a list, so each type must have the prefix.
	for kind := range strings.SplitSeq(value, ",") {
		if !strings.HasPrefix(strings.TrimSpace(kind), c.value) {
			return false
		}
	}
	return true
}

func badPolicy(format string, args ...any) *Error {
	return &Error{Code: "InvalidPolicyDocument", Status: 400, Message: fmt.Sprintf("Invalid Policy: "+format, args...)}
}

func deniedByPolicy(format string, args ...any) *Error {
	return ErrAccessDenied.WithMessage("Invalid according to Policy: "+format, args...)
}
