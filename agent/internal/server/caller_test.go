package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/url"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// requestOf returns a request that a peer sends to the mesh port.
func requestOf(role, via, user string) *http.Request {
	cert := &x509.Certificate{URIs: []*url.URL{trust.Peer{MeshID: "m", Role: role, Host: "x"}.URI()}}
	r := &http.Request{
		Header: http.Header{wire.HeaderCaller: {via}, wire.HeaderUser: {user}},
		TLS:    &tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}},
	}
	return r.WithContext(context.Background())
}

func TestOnlyAgentsMayForwardACallerIdentity(t *testing.T) {
	for _, c := range []struct{ role, via, user, requester, token string }{
		{"agent", "local", "local/ann@h2", "local/ann@h2", ""},
		{"agent", "local", "", "local", ""}, // from a host of an earlier release
		{"agent", "local", "local/\x1b[2J", "local", ""},
		{"agent", "", "local/ann@h2", "agent/x", ""},
		{"agent", "token/abc", "local/ann@h2", "token/abc", "abc"},
		{"operator", "local", "local/ann@h2", "operator/x", ""},
		{"token", "local", "local/ann@h2", "token/x", "x"},
		{"token", "token/abc", "", "token/x", "x"},
	} {
		who, err := identifyPeer(requestOf(c.role, c.via, c.user))
		id, holds := who.Token()
		if got := who.Name(); err != nil || got != c.requester || holds != (c.token != "") || holds && (id != c.token || who.IsAdmin() || who.IsAgent()) {
			t.Errorf("%+v: requester %q, token %q %v, %v", c, got, id, holds, err)
		}
	}
}
