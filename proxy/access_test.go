package proxy

import "testing"

func TestBucketPatterns(t *testing.T) {
	k := AccessKey{Buckets: []string{"photos", "app-*"}}
	for bucket, want := range map[string]bool{
		"photos": true, "photos-old": false, "my-photos": false,
		"app-data": true, "app": false, "other-app-data": false,
	} {
		if got := k.MayUse(bucket); got != want {
			t.Errorf("MayUse(%q) = %t", bucket, got)
		}
	}
}
