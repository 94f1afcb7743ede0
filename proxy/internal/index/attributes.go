package index

// Attributes is the content of an attribute file, which holds everything that can change about a version. FORMAT.md specifies the
// encoding.
type Attributes struct {
	Bucket     string            `cbor:"1,keyasint"`
	Key        string            `cbor:"2,keyasint"`
	Generation uint64            `cbor:"3,keyasint"` // of the version; see [Object]
	Modified   int64             `cbor:"4,keyasint"` // ns since 1970
	Headers    map[string]string `cbor:"5,keyasint,omitempty"`
	Meta       map[string]string `cbor:"6,keyasint,omitempty"`
}

// Marshal encodes a for storage in the backend.
func (a *Attributes) Marshal() ([]byte, error) { return encMode.Marshal(a) }

// Unmarshal decodes what Marshal returned.
func (a *Attributes) Unmarshal(data []byte) error { return decMode.Unmarshal(data, a) }

// Attributes returns the time, headers and metadata of o.
func (o *Object) Attributes() Attributes {
	return Attributes{Modified: o.Modified, Headers: o.Headers, Meta: o.Meta}
}

// WithAttributes returns a copy of o with the time, headers and metadata from the attribute file of the given generation.
func (o *Object) WithAttributes(a *Attributes, generation uint64) *Object {
	changed := *o
	changed.Modified = a.Modified
	changed.Headers = a.Headers
	changed.Meta = a.Meta
	changed.AttributeGeneration = generation
	return &changed
}
