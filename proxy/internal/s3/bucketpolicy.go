package s3

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"net/http"
	"slices"
	"strings"
)

// maxBucketPolicy is the size of the largest bucket policy that S3 accepts, in bytes.
const maxBucketPolicy = 20 << 10

// The errors of bucket policies.
var (
	ErrNoBucketPolicy = &Error{Code: "NoSuchBucketPolicy", Status: http.StatusNotFound, Message: "The bucket policy does not exist."}

	errMalformedPolicy = &Error{Code: "MalformedPolicy", Status: http.StatusBadRequest}
	errPolicyTooLarge  = &Error{Code: "PolicyTooLarge", Status: http.StatusBadRequest, Message: "The policy exceeds the limit of 20 KiB."}
)

// BucketPolicy lists the keys that anyone may read. An entry that ends with "*" stands for all keys with that prefix.
type BucketPolicy []string

// Grants reports whether anyone may read the object with this key.
func (p BucketPolicy) Grants(key string) bool {
	return slices.ContainsFunc(p, func(pattern string) bool {
		prefix, isPrefix := strings.CutSuffix(pattern, "*")
		return key == pattern || (isPrefix && strings.HasPrefix(key, prefix))
	})
}

// oneOrMany is a JSON array that may be written as its only element.
type oneOrMany[T any] []T

// UnmarshalJSONFrom implements [json.UnmarshalerFrom].
func (list *oneOrMany[T]) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if d.PeekKind() == '[' {
		return json.UnmarshalDecode(d, (*[]T)(list))
	}
	*list = make([]T, 1)
	return json.UnmarshalDecode(d, &(*list)[0])
}

// policyStatement has the elements of a statement that the gateway implements.
type policyStatement struct {
	Sid       string
	Effect    string
	Principal jsontext.Value
	Action    oneOrMany[string]
	Resource  oneOrMany[string]
}

// ParseBucketPolicy reads the policy of the named bucket. It returns NotImplemented unless each statement does nothing but allow
// anonymous reads of objects, because a client may rely on every restriction in it.
func ParseBucketPolicy(bucket string, document []byte) (BucketPolicy, error) {
	if len(document) > maxBucketPolicy {
		return nil, errPolicyTooLarge
	}

	var in struct {
		Version   string
		ID        string `json:"Id"`
		Statement oneOrMany[policyStatement]
	}
	err := json.Unmarshal(document, &in, json.RejectUnknownMembers(true))
	if unknown, ok := errors.AsType[*json.SemanticError](err); ok && errors.Is(err, json.ErrUnknownName) {
		return nil, unsupportedPolicy("the element " + unknown.JSONPointer.LastToken())
	}
	if err != nil || len(in.Statement) == 0 {
		return nil, errMalformedPolicy.WithMessage("A policy must be a JSON object with at least one statement.")
	}
	if !slices.Contains([]string{"", "2008-10-17", "2012-10-17"}, in.Version) {
		return nil, errMalformedPolicy.WithMessage("The policy must contain a valid version string.")
	}

	var policy BucketPolicy
	for _, statement := range in.Statement {
		patterns, err := statement.patterns(bucket)
		if err != nil {
			return nil, err
		}
		policy = append(policy, patterns...)
	}
	return policy, nil
}

// patterns returns what s adds to a [BucketPolicy].
func (s *policyStatement) patterns(bucket string) (patterns []string, err error) {
	switch {
	case s.Effect == "Deny":
		return nil, unsupportedPolicy("the effect Deny")
	case s.Effect != "Allow" || s.Principal == nil || len(s.Action) == 0 || len(s.Resource) == 0:
		return nil, errMalformedPolicy.WithMessage("A statement must have an effect, a principal, an action and a resource.")
	case !isEveryone(s.Principal):
		return nil, unsupportedPolicy(`a principal other than "*"`)
	}
	for _, action := range s.Action {
		if !strings.EqualFold(action, "s3:GetObject") {
			return nil, unsupportedPolicy("the action " + action)
		}
	}

	for _, resource := range s.Resource {
		pattern, ok := strings.CutPrefix(resource, "arn:aws:s3:::"+bucket+"/")
		if !ok || pattern == "" {
			return nil, errMalformedPolicy.WithMessage("Policy has invalid resource: it must have the form arn:aws:s3:::%s/PREFIX*.", bucket)
		}
		if prefix := strings.TrimSuffix(pattern, "*"); strings.ContainsAny(prefix, "*?") || strings.Contains(prefix, "${") {
			return nil, unsupportedPolicy("a variable, or a wildcard other than a final *")
		}
		patterns = append(patterns, pattern)
	}
	return patterns, nil
}

// isEveryone reports whether a principal is "*", in any of its spellings.
func isEveryone(principal jsontext.Value) bool {
	var name string
	if json.Unmarshal(principal, &name) == nil {
		return name == "*"
	}
	var names struct{ AWS oneOrMany[string] }
	return json.Unmarshal(principal, &names, json.RejectUnknownMembers(true)) == nil && slices.Equal(names.AWS, []string{"*"})
}

func unsupportedPolicy(what string) *Error {
	return ErrNotImplemented.WithMessage(
		"A bucket policy with %s is not implemented. It may only allow s3:GetObject for everyone on a prefix.", what)
}
