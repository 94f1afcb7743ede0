package sign

import (
	"crypto/hmac"
	"time"

	"coffer/proxy/internal/s3"
)

// VerifyForm verifies the signature on an upload form's policy and returns the key that signed it. The field names
// must be in lower case. The caller must still check the policy itself, including its expiry time. Any error is an
// *[s3.Error].
func (v *Verifier) VerifyForm(fields map[string]string) (*Key, error) {
	if fields["policy"] == "" {
		return nil, s3.ErrAccessDenied
	}
	if id := fields["awsaccesskeyid"]; id != "" {
		return v.verifyV2(id, fields["signature"], fields["policy"])
	}

	signed, err := time.Parse(amzDateLayout, fields["x-amz-date"])
	if err != nil || fields["x-amz-algorithm"] != sigV4Algorithm {
		return nil, s3.ErrInvalidArgument.WithMessage("x-amz-algorithm must be AWS4-HMAC-SHA256, " +
			"and x-amz-date a time such as 20060102T150405Z.")
	}
	s, err := parseSignature(fields["x-amz-credential"], fields["x-amz-signature"], signed, s3.ErrInvalidArgument)
	if err != nil {
		return nil, err
	}

	// Compute the signature even for an unknown key, so that timing does not distinguish the two errors.
	key := v.Key(s.accessKey)
	matches := hmac.Equal(hmacSHA256(signingKey(key.secretOrDummy(), s.scope), fields["policy"]), s.value)
	switch {
	case key == nil:
		return nil, s3.ErrInvalidAccessKey
	case !matches:
		return nil, s3.ErrSignatureMismatch
	}
	return key, nil
}
