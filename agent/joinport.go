package agent

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/trust"
)

// joinPort accepts hosts that join, and forwards their requests to the leader.
type joinPort struct {
	self   *mesh.Self
	links  *mesh.Links
	shared *sharedAddresses
	log    *slog.Logger

	listener net.Listener
	joins    sync.WaitGroup // under way

}

// run serves joins, the only protocol without a client certificate, until ctx ends.
func (p *joinPort) run(ctx context.Context) error {
	l := p.listener
	stop := context.AfterFunc(ctx, func() { l.Close() })
	defer stop()
	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("accept join: %w", err)
		}
		p.joins.Go(func() {
			err := trust.ServeJoin(conn.(*tls.Conn), func(req trust.JoinRequest) (trust.JoinResponse, error) {
				return p.shared.admit(ctx, conn, req, p.admit)
			})
			if err != nil {
				p.log.Warn("a host did not join", "from", conn.RemoteAddr(), "error", err)
			}
		})
	}
}

// admit carries a join request to the leader, over the API as this host.
func (p *joinPort) admit(ctx context.Context, req trust.JoinRequest) (trust.JoinResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	var resp trust.JoinResponse
	err := p.links.Client(p.self.Addr()).Post(ctx, "/v1/enrol", nil, req, &resp)
	if err != nil {
		code := api.CodeOf(err)
		return resp, &trust.JoinRefused{Why: err.Error(), Retry: code == api.CodeNoLeader || code == api.CodeUnknown || code == api.CodeInternal}
	}
	return resp, nil
}
