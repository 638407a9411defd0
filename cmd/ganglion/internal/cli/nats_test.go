package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestNATSCommandPrintsHowToSubscribe(t *testing.T) {
	all := []string{"ganglion.main.>"}
	for _, tc := range []struct {
		answer    api.NATS
		out, errs string
	}{
		{api.NATS{URLs: []string{"nats://127.0.0.1:4222", "nats://b:1"}, Embedded: true, Access: api.NATSOpen, Patterns: all},
			"nats sub -s nats://127.0.0.1:4222 --no-context 'ganglion.main.>'\n", ""},
		{api.NATS{URLs: []string{"tls://u:s3cret@a:1", "tls://b:1"}, Patterns: all, CAFile: "/etc/$ca.pem", CredsFile: "/etc/u.creds"},
			"nats sub -s tls://a:1,tls://b:1 --tlsca '/etc/$ca.pem' --creds /etc/u.creds 'ganglion.main.>'\n", "NATS_PASSWORD"},
		{api.NATS{URLs: []string{"tls://a:1"}, Embedded: true, Access: api.NATSByCertificate}, "", "covers no app"},
	} {
		f := newFakeAgent(t)
		f.answer("/v1/nats", tc.answer)
		got := f.run("nats", "--command")
		if got.out != tc.out || !strings.Contains(got.errs, tc.errs) || (got.code == 0) != (tc.out != "") {
			t.Errorf("%+v: %+v", tc.answer, got)
		}
	}
}
