package proxy

import (
	"encoding/xml"
	"fmt"
	"html"
	"net/http"

	"coffer/proxy/internal/s3"
)

// privateACL is a format string for the only supported ACL, which gives the owner full control. It takes the owner's
// ID. The XML is written by hand because encoding/xml cannot emit the xsi prefix, which some clients match literally.
const privateACL = `<Owner><ID>%[1]s</ID><DisplayName>%[1]s</DisplayName></Owner><AccessControlList><Grant>` +
	`<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser">` +
	`<ID>%[1]s</ID><DisplayName>%[1]s</DisplayName></Grantee>` +
	`<Permission>FULL_CONTROL</Permission></Grant></AccessControlList>`

// getACL reports every bucket and object as private.
func (e *Endpoint) getACL(w http.ResponseWriter, rq *request) error {
	if err := checkObjectExists(w.Header(), rq); err != nil {
		return err
	}
	return writeXML(w, http.StatusOK, struct {
		XMLName xml.Name
		Content string `xml:",innerxml"`
	}{xmlName("AccessControlPolicy"), fmt.Sprintf(privateACL, html.EscapeString(rq.accessKey.ID))})
}

// putACL accepts an owner-only ACL as a no-op. ACLs in headers have already been checked by [s3.CheckFeatures].
func (e *Endpoint) putACL(w http.ResponseWriter, rq *request) error {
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

// checkObjectExists returns an error if the requested object does not exist. It returns nil for bucket requests.
func checkObjectExists(h http.Header, rq *request) error {
	if rq.key == "" {
		return nil
	}
	_, err := findRequested(h, rq)
	return err
}
