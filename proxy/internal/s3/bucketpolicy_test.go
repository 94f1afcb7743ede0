package s3

import (
	"errors"
	"strings"
	"testing"
)

func TestParseBucketPolicy(t *testing.T) {
	const statement = `{"Sid": "a", "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/img/*"}`
	const document = `{"Version": "2012-10-17", "Statement": [` + statement + `]}`
	for _, tt := range []struct {
		old, with string
		want      error
	}{
		{"", "", nil},
		{"[" + statement + "]", statement, nil},
		{`"*"`, `{"AWS": "*"}`, nil},
		{`"*"`, `{"AWS": ["*"]}`, nil},
		{`"s3:GetObject"`, `["s3:getobject"]`, nil},

		{`"Allow"`, `"Deny"`, ErrNotImplemented},
		{`"*"`, `{"AWS": "arn:aws:iam::1:root"}`, ErrNotImplemented},
		{`"*"`, `{"AWS": "*", "Service": "a"}`, ErrNotImplemented},
		{`"*"`, `null`, ErrNotImplemented},
		{`"s3:GetObject"`, `["s3:GetObject", "s3:ListBucket"]`, ErrNotImplemented},
		{`"s3:GetObject"`, `"s3:*"`, ErrNotImplemented},
		{`"Sid": "a"`, `"Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}`, ErrNotImplemented},
		{`"Resource"`, `"NotResource"`, ErrNotImplemented},
		{`img/*`, `*.png`, ErrNotImplemented},
		{`img/*`, `${aws:username}/*`, ErrNotImplemented},

		{`"Sid": "a"`, `"Effect": "Deny"`, errMalformedPolicy},
		{`"Principal": "*", `, ``, errMalformedPolicy},
		{`site/`, `site2/`, errMalformedPolicy},
		{`/img/*`, ``, errMalformedPolicy},
		{`2012`, `2013`, errMalformedPolicy},
		{statement, ``, errMalformedPolicy},
		{`]}`, `]`, errMalformedPolicy},
		{`"a"`, `"` + strings.Repeat("a", maxBucketPolicy) + `"`, errPolicyTooLarge},
	} {
		policy, err := ParseBucketPolicy("site", []byte(strings.Replace(document, tt.old, tt.with, 1)))
		if !errors.Is(err, tt.want) || policy.Grants("img/a") != (err == nil) || policy.Grants("img") {
			t.Errorf("%.40s as %.40s: got %q and %v, want %v", tt.old, tt.with, policy, err, tt.want)
		}
	}
}

func TestPolicyOfOneKey(t *testing.T) {
	if policy := (BucketPolicy{"logo"}); !policy.Grants("logo") || policy.Grants("logo2") {
		t.Error("a key without a wildcard must match only itself")
	}
}
