package proxy

import (
	"encoding/xml"
	"fmt"
	"html"
	"net/http"

	"coffer/proxy/internal/s3"
)

// privateACL is the content of the only ACL: the owner has full control. Its argument is the id of the owner. Package
// xml cannot write the prefix xsi, which some clients compare literally.
const privateACL = `<Owner><ID>%[1]s</ID><DisplayName>%[1]s</DisplayName></Owner><AccessControlList><Grant>` +
	`<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser">` +
	`<ID>%[1]s</ID><DisplayName>%[1]s</DisplayName></Grantee>` +
	`<Permission>FULL_CONTROL</Permission></Grant></AccessControlList>`

// getACL answers that a bucket or an object is private.
func (p *Endpoint) getACL(w http.ResponseWriter, rq *request) error {
	if err := checkObjectExists(w.Header(), rq); err != nil {
		return err
	}
	return writeXML(w, http.StatusOK, struct {
		XMLName xml.Name
		Content string `xml:",innerxml"`
	}{xmlName("AccessControlPolicy"), fmt.Sprintf(privateACL, html.EscapeString(rq.accessKey.ID))})
}

// putACL accepts an ACL that gives access only to the owner, and changes nothing. [s3.CheckFeatures] has checked an ACL
// in the headers.
func (p *Endpoint) putACL(w http.ResponseWriter, rq *request) error {
	var in s3.AccessControlPolicy
	if err := readOptionalXML(rq, &in); err != nil {
		return err
	}
	for _, grant := range in.Grants {
		if grant.ID != rq.accessKey.ID {
			return s3.ErrNotImplemented.WithMessage("An ACL that gives access to others is not implemented.")
		}
	}
	return checkObjectExists(w.Header(), rq)
}

// checkObjectExists returns an error if the request names an object that does not exist. For a request that names only
// a bucket, it returns nil.
func checkObjectExists(h http.Header, rq *request) error {
	if rq.key == "" {
		return nil
	}
	_, err := find(h, rq)
	return err
}
