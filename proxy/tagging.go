package proxy

import (
	"net/http"

	"coffer/proxy/s3"
)

func (p *Proxy) getTagging(w http.ResponseWriter, rq *request) error {
	v, err := find(w.Header(), rq)
	if err != nil {
		return err
	}
	out, err := s3.ParseTags(v.Object.Headers[s3.TagsAttribute])
	if err != nil {
		return err
	}

	describeVersion(w.Header(), v)
	return writeXML(w, http.StatusOK, out)
}
