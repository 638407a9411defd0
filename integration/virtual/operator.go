package virtual

import (
	"context"
	"net"
	"net/http"
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// Login makes an operator's token with the rights of req, logs in with it at a host that is up, and returns the
// operator's connection to that host.
func (m *Mesh) Login(req api.TokenRequest) *wire.Client {
	m.t.Helper()
	var made api.Token
	req.Role = trust.RoleOperator
	m.Post("/v1/tokens", req, &made)
	token, err := trust.ParseToken(made.Token)
	m.must("read the token", err)
	csr, key, err := trust.NewCSR("laptop")
	m.must("make a key", err)

	h := m.Up()[0]
	addr, network := net.JoinHostPort(h.Addr, strconv.Itoa(meshPort)), &port{net: m.Net, host: h.Name, ip: h.Addr}
	resp, err := trust.JoinVia(m.t.Context(), network.Dial, addr, token, trust.JoinRequest{Host: token.ID, HostID: token.ID, CSR: csr})
	m.must("log in", err)
	id, err := trust.NewIdentity(trust.Credentials{MeshID: resp.MeshID, Role: resp.Role, Host: token.ID, CertPEM: resp.Cert, KeyPEM: key, CAPEM: resp.CA})
	m.must("read the operator's certificate", err)

	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return network.Dial(ctx, addr) }
	transport := &http.Transport{DialContext: dial, TLSClientConfig: id.ClientTLS(trust.ALPNH2), ForceAttemptHTTP2: true}
	m.t.Cleanup(transport.CloseIdleConnections)
	return wire.New("https://"+addr, transport, addr)
}
