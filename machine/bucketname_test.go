package machine

import (
	"strings"
	"testing"
)

func TestBucketNameRules(t *testing.T) {
	for name, rule := range map[string]string{
		"ab": "3 to 63", "Photos": "lower-case", "a_b": "lower-case", "-abc": "begin and end", "abc.": "begin and end",
		"192.168.1.1": "IP address", "a..b": "both sides", "a.-b": "both sides",
	} {
		if err := CheckBucketName(name); err == nil || !strings.Contains(err.Error(), rule) {
			t.Errorf("%s: got %v, want the rule %q", name, err, rule)
		}
	}
}
