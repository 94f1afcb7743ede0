package s3

import (
	"encoding/xml"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"sync"
	"unicode/utf8"
)

// TagsAttribute is the name under which [Attributes.Headers] contains the tags of an object, as [Tagging.Encode]
// returns them. A GET does not return this header.
const TagsAttribute = "x-amz-tagging"

// The largest numbers of tags that S3 allows.
const (
	MaxObjectTags = 10
	MaxBucketTags = 50
)

// The longest key and value of a tag, in characters.
const (
	maxTagKey   = 128
	maxTagValue = 256
)

// tagText matches the text that S3 allows in tags.
var tagText = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[\p{L}\p{Z}\p{N}_.:/=+\-@]*$`) })

// The errors of tags.
var (
	ErrInvalidTag   = &Error{Code: "InvalidTag", Status: 400}
	ErrNoSuchTagSet = &Error{Code: "NoSuchTagSet", Status: 404, Message: "The TagSet does not exist."}
	errTooManyTags  = &Error{Code: "BadRequest", Status: 400}
)

// Tagging is a set of tags.
type Tagging struct {
	XMLName xml.Name `xml:"Tagging"`
	Set     TagSet   `xml:"TagSet"`
}

// TagSet is the list of tags in a document.
type TagSet struct {
	Tags []Tag `xml:"Tag"`
}

// Tag is a label of an object.
type Tag struct {
	Key   string
	Value string
}

// ParseTags parses tags in the URL query format of the x-amz-tagging header, and sorts them by key.
func ParseTags(encoded string) (Tagging, error) {
	var tagging Tagging
	query, err := url.ParseQuery(encoded)
	if err != nil {
		return tagging, ErrInvalidArgument.WithMessage("The header 'x-amz-tagging' shall be encoded as UTF-8 then " +
			"URLEncoded URL query parameters without tag name duplicates.")
	}

	for _, key := range slices.Sorted(maps.Keys(query)) {
		for _, value := range query[key] {
			tagging.Set.Tags = append(tagging.Set.Tags, Tag{Key: key, Value: value})
		}
	}
	return tagging, nil
}

// Encode returns the tags in the form of a URL query, or "" if there are none. It returns an error if a tag is
// invalid in S3 or if the number of tags exceeds the limit.
func (t Tagging) Encode(limit int) (string, error) {
	if len(t.Set.Tags) > limit {
		return "", errTooManyTags.WithMessage("Tags cannot be greater than %d", limit)
	}

	query := make(url.Values)
	for _, tag := range t.Set.Tags {
		switch {
		case query.Has(tag.Key):
			return "", ErrInvalidTag.WithMessage("Cannot provide multiple Tags with the same key")
		case tag.Key == "" || utf8.RuneCountInString(tag.Key) > maxTagKey || !tagText().MatchString(tag.Key):
			return "", ErrInvalidTag.WithMessage("The TagKey you have provided is invalid")
		case utf8.RuneCountInString(tag.Value) > maxTagValue || !tagText().MatchString(tag.Value):
			return "", ErrInvalidTag.WithMessage("The TagValue you have provided is invalid")
		}
		query.Set(tag.Key, tag.Value)
	}
	return query.Encode(), nil
}
