package pairs

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

func (h *history) meshPortOf(host string) string { return net.JoinHostPort(h.world.addr(host), "7947") }

// logInPipeline gets the certificate of an operator who may change only the app plain.
func (h *history) logInPipeline() {
	var token trust.Token
	must(h.t, h.command("token create --role operator", func(ctx context.Context, c *client.Client) error {
		created, err := c.CreateToken(ctx, api.TokenRequest{Role: trust.RoleOperator, Can: topology.CanWrite, Apps: []string{string(plain)}, Unconfined: true})
		if err == nil {
			token, err = trust.ParseToken(created.Token)
		}
		return err
	}))

	csr, key, err := trust.NewCSR(token.ID)
	must(h.t, err)
	host := h.entry()
	dial := func(ctx context.Context, addr string) (net.Conn, error) { return h.world.dial(ctx, host, addr) }
	signed, err := trust.JoinVia(h.t.Context(), dial, h.meshPortOf(host), token, trust.JoinRequest{Host: token.ID, HostID: token.ID, CSR: csr})
	must(h.t, err)
	identity, err := trust.NewIdentity(trust.Credentials{
		MeshID: signed.MeshID, Role: signed.Role, Host: token.ID, CertPEM: signed.Cert, KeyPEM: key, CAPEM: signed.CA,
	})
	must(h.t, err)
	h.pipelineTLS = identity.ClientTLS(trust.ALPNH2)
}

// tapFor returns the transport of one request of a user to a host.
func (h *history) tapFor(by user, host string) *tap {
	if by != pipeline {
		return &tap{base: "http://agent", socket: h.world.transport(host)}
	}
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		conn, err := h.world.dial(ctx, host, addr)
		if err != nil {
			return nil, err
		}
		secured := tls.Client(conn, h.pipelineTLS)
		return secured, secured.HandshakeContext(ctx)
	}
	transport := &http.Transport{ForceAttemptHTTP2: true, DialTLSContext: dial}
	h.t.Cleanup(transport.CloseIdleConnections)
	return &tap{base: "https://" + h.meshPortOf(host), socket: transport}
}
