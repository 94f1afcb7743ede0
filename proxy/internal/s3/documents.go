package s3

import "encoding/xml"

// This file defines the XML bodies of S3 requests and responses. Unknown elements are ignored.

// Owner is the owner of buckets and objects.
type Owner struct {
	ID          string
	DisplayName string
}

type ErrorResponse struct {
	XMLName    xml.Name `xml:"Error"`
	Code       string
	Message    string
	Key        string `xml:",omitempty"`
	BucketName string `xml:",omitempty"`
	Resource   string
	RequestID  string `xml:"RequestId"`
	HostID     string `xml:"HostId"`
}

type BucketList struct {
	XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListAllMyBucketsResult"`
	Owner   *Owner
	Buckets []BucketEntry `xml:"Buckets>Bucket"`
	Prefix  string        `xml:",omitempty"`

	ContinuationToken string `xml:",omitempty"` // of the next page
}

type BucketEntry struct {
	Name         string
	CreationDate Timestamp
	BucketRegion string
}

type Location struct {
	XMLName  xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ LocationConstraint"`
	Location string   `xml:",chardata"`
}

// Listing holds the fields that list responses have in common.
type Listing struct {
	Prefix         string
	Delimiter      string `xml:",omitempty"`
	EncodingType   string `xml:",omitempty"`
	IsTruncated    bool
	CommonPrefixes []CommonPrefix
}

type ObjectList struct {
	XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListBucketResult"`
	Listing
	Name                  string
	Marker                *string `xml:",omitempty"` // only in version 1 of ListObjects, which always returns it
	NextMarker            string  `xml:",omitempty"`
	ContinuationToken     *string `xml:",omitempty"`
	NextContinuationToken string  `xml:",omitempty"`
	StartAfter            string  `xml:",omitempty"`
	KeyCount              *int    `xml:",omitempty"`
	MaxKeys               int
	Contents              []ObjectEntry
}

type ObjectEntry struct {
	Key               string
	LastModified      Timestamp
	ETag              string
	ChecksumAlgorithm string `xml:",omitempty"`
	ChecksumType      string `xml:",omitempty"`
	Size              int64
	Owner             *Owner `xml:",omitempty"`
	StorageClass      string
	UserTags          string `xml:",omitempty"` // an extension of MinIO, for the parameter metadata=true

	UserMetadata *ListedLock // likewise
}

type CommonPrefix struct{ Prefix string }

type VersionList struct {
	XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListVersionsResult"`
	Listing
	Name                string
	KeyMarker           string
	VersionIDMarker     string `xml:"VersionIdMarker"`
	NextKeyMarker       string `xml:",omitempty"`
	NextVersionIDMarker string `xml:"NextVersionIdMarker,omitempty"`
	MaxKeys             int
	Versions            []VersionEntry
}

type VersionEntry struct {
	XMLName      xml.Name // Version or DeleteMarker
	Key          string
	VersionID    string `xml:"VersionId"`
	IsLatest     bool
	LastModified Timestamp
	ETag         string `xml:",omitempty"`
	Algorithm    string `xml:"ChecksumAlgorithm,omitempty"`
	Type         string `xml:"ChecksumType,omitempty"`
	Size         *int64 `xml:",omitempty"`
	StorageClass string `xml:",omitempty"`
	Owner        *Owner
}

type Versioning struct {
	XMLName   xml.Name `xml:"VersioningConfiguration"`
	Status    string   `xml:",omitempty"`
	MFADelete string   `xml:"MfaDelete,omitempty"`
}

type CopyResult struct {
	XMLName      xml.Name // CopyObjectResult or CopyPartResult
	LastModified Timestamp
	ETag         string
	Checksum     string `xml:",innerxml"` // from ChecksumXML
}

type DeleteRequest struct {
	XMLName xml.Name `xml:"Delete"`
	Quiet   bool
	Objects []DeleteEntry `xml:"Object"`
}

// DeleteEntry identifies a version to delete. The last three fields are preconditions.
type DeleteEntry struct {
	Key       string
	VersionID string `xml:"VersionId"`
	ETag      string
	Size      string
	Modified  string `xml:"LastModifiedTime"`
}

type DeleteResult struct {
	XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ DeleteResult"`
	Deleted []Deleted
	Errors  []DeleteError `xml:"Error"`
}

type Deleted struct {
	Key             string
	VersionID       string `xml:"VersionId,omitempty"`
	DeleteMarker    *bool  `xml:",omitempty"` // of a bucket with versions
	MarkerVersionID string `xml:"DeleteMarkerVersionId,omitempty"`
}

type DeleteError struct {
	Key       string
	VersionID string `xml:"VersionId,omitempty"`
	Code      string
	Message   string
}

type InitiateResult struct {
	XMLName  xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ InitiateMultipartUploadResult"`
	Bucket   string
	Key      string
	UploadID string `xml:"UploadId"`
}

type CompleteUpload struct {
	XMLName xml.Name        `xml:"CompleteMultipartUpload"`
	Parts   []CompletedPart `xml:"Part"`
}

type CompletedPart struct {
	PartNumber int
	ETag       string
	Checksums  []struct {
		XMLName xml.Name
		Value   string `xml:",chardata"`
	} `xml:",any"`
}

type CompleteResult struct {
	XMLName  xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ CompleteMultipartUploadResult"`
	Location string
	Bucket   string
	Key      string
	ETag     string
	Checksum string `xml:",innerxml"` // from ChecksumXML
}

type PartList struct {
	XMLName           xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListPartsResult"`
	Bucket            string
	Key               string
	UploadID          string `xml:"UploadId"`
	Initiator         *Owner
	Owner             *Owner
	StorageClass      string
	PartNumberMarker  int
	NextMarker        int `xml:"NextPartNumberMarker"`
	MaxParts          int
	IsTruncated       bool
	ChecksumAlgorithm string      `xml:",omitempty"`
	ChecksumType      string      `xml:",omitempty"`
	Parts             []PartEntry `xml:"Part"`
}

type PartEntry struct {
	PartNumber   int
	LastModified Timestamp
	ETag         string
	Size         int64
	Checksum     string `xml:",innerxml"` // from ChecksumXML
}

type UploadList struct {
	XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListMultipartUploadsResult"`
	Listing
	Bucket             string
	KeyMarker          string
	UploadIDMarker     string `xml:"UploadIdMarker"`
	NextKeyMarker      string `xml:",omitempty"`
	NextUploadIDMarker string `xml:"NextUploadIdMarker,omitempty"`
	MaxUploads         int
	Uploads            []UploadEntry `xml:"Upload"`
}

type UploadEntry struct {
	Key               string
	UploadID          string `xml:"UploadId"`
	Initiator         *Owner
	Owner             *Owner
	StorageClass      string
	Initiated         Timestamp
	ChecksumAlgorithm string `xml:",omitempty"`
	ChecksumType      string `xml:",omitempty"`
}

// CreateBucket is the optional body of a request that creates a bucket.
type CreateBucket struct {
	XMLName xml.Name `xml:"CreateBucketConfiguration"`
	Tags    TagSet
}

// PostResponse is the response to an upload form that asks for the status 201.
type PostResponse struct {
	XMLName  xml.Name `xml:"PostResponse"`
	Location string
	Bucket   string
	Key      string
	ETag     string
}

// ObjectAttributes is the response to GetObjectAttributes. It has only the elements that the client asks for.
type ObjectAttributes struct {
	XMLName      xml.Name     `xml:"http://s3.amazonaws.com/doc/2006-03-01/ GetObjectAttributesResponse"`
	ETag         string       `xml:",omitempty"`
	Checksum     string       `xml:",innerxml"` // an element Checksum around ChecksumXML
	ObjectParts  *ObjectParts `xml:",omitempty"`
	StorageClass string       `xml:",omitempty"`
	ObjectSize   *int64       `xml:",omitempty"`
}

// ObjectParts is a page of the parts of a finished object.
type ObjectParts struct {
	IsTruncated bool
	MaxParts    int
	NextMarker  int          `xml:"NextPartNumberMarker"`
	Marker      int          `xml:"PartNumberMarker"`
	Parts       []ObjectPart `xml:"Part"`
	Count       int          `xml:"PartsCount"`
}

// ObjectPart is a part of a finished object.
type ObjectPart struct {
	Checksum   string `xml:",innerxml"` // from ChecksumXML
	PartNumber int
	Size       int64
}

// AccessControlPolicy is an ACL that a client sends.
type AccessControlPolicy struct {
	XMLName xml.Name `xml:"AccessControlPolicy"`
	Grants  []struct {
		ID         string `xml:"Grantee>ID"`  // of a user
		URI        string `xml:"Grantee>URI"` // of a group
		Permission string
	} `xml:"AccessControlList>Grant"`
}

// CORS is the CORS configuration of a bucket, with one rule.
type CORS struct {
	XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ CORSConfiguration"`
	Headers string   `xml:"CORSRule>AllowedHeader"`
	Methods []string `xml:"CORSRule>AllowedMethod"`
	Origin  string   `xml:"CORSRule>AllowedOrigin"`
	Expose  string   `xml:"CORSRule>ExposeHeader"`
	MaxAge  int      `xml:"CORSRule>MaxAgeSeconds"`
}
