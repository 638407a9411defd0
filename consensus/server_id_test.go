package consensus

import (
	"regexp"
	"strings"
	"testing"
)

func FuzzServerIDNamesItsHost(f *testing.F) {
	f.Add("0123456789abcdef0123")
	f.Add("")
	f.Add("1-2-8-4-5")
	f.Fuzz(func(t *testing.T, host string) {
		HostOf(host) // gossip may carry any text
		id := newServerIDForHost(host)
		if !idText().MatchString(id) || id == newServerIDForHost(host) {
			t.Errorf("%q is no new id that an earlier release reads", id)
		}
		want := ""
		if hostIDText.MatchString(host) {
			want = strings.ToLower(host)
		}
		if got := HostOf(id); got != want {
			t.Errorf("server %s is on host %q, want %q", id, got, want)
		}
	})
}

var hostIDText = regexp.MustCompile(`^[0-9a-fA-F]{20}$`)
