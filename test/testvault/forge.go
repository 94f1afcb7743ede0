package testvault

import (
	"net/http"
	"strings"

	"coffer/vault/protocol"
)

// Forge makes a server apply change to its responses of type A on paths that start with prefix. Other injected faults
// stay in effect.
func Forge[A any](s *Server, prefix string, change func(*A)) {
	before := s.Fault.Load()
	fault := func(w http.ResponseWriter, r *http.Request, h http.Handler) {
		if strings.HasPrefix(r.URL.Path, prefix) {
			w = forger[A]{w, change}
		}
		if before != nil {
			(*before)(w, r, h)
			return
		}
		h.ServeHTTP(w, r)
	}
	s.Fault.Store(&fault)
}

// Refuse makes a server refuse all requests to path, replacing any other injected faults.
func Refuse(s *Server, path string, refusal protocol.Refusal) {
	fault := func(w http.ResponseWriter, r *http.Request, h http.Handler) {
		if r.URL.Path != path {
			h.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/cbor")
		w.WriteHeader(http.StatusConflict)
		w.Write(protocol.Encode(&refusal))
	}
	s.Fault.Store(&fault)
}

type forger[A any] struct {
	http.ResponseWriter
	change func(*A)
}

func (f forger[A]) Write(b []byte) (int, error) {
	if response := new(A); protocol.Decode(b, response) == nil {
		f.change(response)
		b = protocol.Encode(response)
	}
	return f.ResponseWriter.Write(b)
}
