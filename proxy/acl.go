package proxy

import (
	"fmt"
	"html"
	"net/http"
	"slices"

	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

// The owner always has full control, and the ACL of an object may also let anyone read it. Such an object has its bucket's
// [index.Bucket.GrantID] in [s3.ACLAttribute].

// The XML of ACLs is written by hand because encoding/xml cannot emit the xsi prefix, which some clients match literally.
const (
	// aclFormat takes the owner's ID and further grants.
	aclFormat = `<Owner><ID>%[1]s</ID><DisplayName>%[1]s</DisplayName></Owner><AccessControlList>` +
		grantStart + `"CanonicalUser"><ID>%[1]s</ID><DisplayName>%[1]s</DisplayName></Grantee>` +
		`<Permission>FULL_CONTROL</Permission></Grant>%[2]s</AccessControlList>`
	publicGrant = grantStart + `"Group"><URI>` + allUsers + `</URI></Grantee><Permission>READ</Permission></Grant>`
	grantStart  = `<Grant><Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type=`

	allUsers = "http://acs.amazonaws.com/groups/global/AllUsers"
)

var errUnsupportedACL = s3.ErrNotImplemented.WithMessage(
	"An ACL that gives access to others is not implemented, except for public-read on an object.")

// hasPublicACL reports whether the ACL of v lets anyone read it. A grant ends with the permission under which it was made.
func hasPublicACL(v *objects.Version) bool {
	return v.Bucket.GrantID != "" && v.Object.Headers[s3.ACLAttribute] == v.Bucket.GrantID
}

// asksForPublicRead reports whether the headers of rq ask for the canned ACL public-read. [s3.CheckFeatures] has made sure that
// any other is private.
func asksForPublicRead(rq *request) bool { return rq.Header.Get("X-Amz-Acl") == s3.PublicRead }

// checkCannedACL refuses public-read for an operation that would ignore it.
func checkCannedACL(rq *request) error {
	setsObjectACL := []string{"PutObject", "PostObject", "CopyObject", "CreateMultipartUpload", "PutObjectAcl"}
	if asksForPublicRead(rq) && !slices.Contains(setsObjectACL, rq.op.name) {
		return errUnsupportedACL
	}
	return nil
}

// publicACL returns the value of [s3.ACLAttribute] for a public object in the request's bucket.
func publicACL(rq *request) (string, error) {
	if !rq.bucketSettings.Options.PublicReads {
		return "", errNotPublic
	}
	return rq.bucketSettings.GrantID, nil
}

func writeACL(w http.ResponseWriter, rq *request, grants string) error {
	return writeElement(w, "AccessControlPolicy", fmt.Sprintf(aclFormat, html.EscapeString(rq.accessKey.ID), grants))
}

func (e *Endpoint) getBucketACL(w http.ResponseWriter, rq *request) error { return writeACL(w, rq, "") }

// putBucketACL accepts the only ACL that a bucket can have, because READ on a bucket would allow anonymous listings.
func (e *Endpoint) putBucketACL(_ http.ResponseWriter, rq *request) error {
	public, err := readACL(rq)
	if public {
		return errUnsupportedACL
	}
	return err
}

func (e *Endpoint) getObjectACL(w http.ResponseWriter, rq *request) error {
	v, err := findRequested(w.Header(), rq)
	if err != nil {
		return err
	}
	setVersionHeader(w.Header(), v)
	if hasPublicACL(v) {
		return writeACL(w, rq, publicGrant)
	}
	return writeACL(w, rq, "")
}

func (e *Endpoint) putObjectACL(w http.ResponseWriter, rq *request) error {
	public, err := readACL(rq)
	if err != nil {
		return err
	}
	var value string
	if public {
		if value, err = publicACL(rq); err != nil {
			return err
		}
	}
	return e.setAttribute(w.Header(), rq, s3.ACLAttribute, value)
}

// readACL reads the ACL in the headers or the body of rq, and reports whether it lets anyone read.
func readACL(rq *request) (public bool, err error) {
	var in s3.AccessControlPolicy
	if err := readOptionalXML(rq, &in); err != nil {
		return false, err
	}
	if len(in.Grants) > 0 && rq.Header.Get("X-Amz-Acl") != "" {
		return false, s3.ErrUnexpectedContent.WithMessage("A request cannot have both a canned ACL and grants.")
	}

	for _, grant := range in.Grants {
		switch {
		case grant.URI == allUsers && grant.Permission == "READ":
			public = true
		case grant.URI != "" || grant.ID != rq.accessKey.ID:
			return false, errUnsupportedACL
		}
	}
	return public || asksForPublicRead(rq), nil
}
