package hardening

import (
	"strings"
	"testing"
)

// FuzzCheck checks that no valid value has a character that a unit file interprets, or resets its key.
func FuzzCheck(f *testing.F) {
	for _, value := range []string{"true", "-/a/b", "~@mount read:EPERM", "10.0.0.0/8", "fe80::1%eth0", "/dev/null rw", "CAP_CHOWN", "cap_kill\n"} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		for _, key := range keys {
			if key.Check(value) == nil && (strings.ContainsAny(value, "\x00\t\n\r%\\\"'$;#") || strings.Trim(value, "~ ") == "") {
				t.Errorf("%s takes %q", key.Name, value)
			}
		}
	})
}
