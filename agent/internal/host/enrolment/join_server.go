package enrolment

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// JoinServerConfig configures a JoinServer. Every field is required.
type JoinServerConfig struct {
	Listener   net.Listener // yields the TLS connections of joining hosts
	Self       *mesh.Self
	Links      *mesh.HostConnections
	Raft       *mesh.LocalRaftServer
	GossipPort int
	Logger     *slog.Logger

	// AddressMayChange is true if the agent, and not the user, has chosen the advertised address.
	AddressMayChange bool
	// SwitchAddress changes this host's advertised address, and returns once the change is in effect. The given network is
	// preferred whenever the host has to choose an address again.
	SwitchAddress func(ctx context.Context, addr netip.Addr, network netip.Prefix) error
}

// JoinServer accepts connections from joining hosts, and forwards their requests to the leader.
type JoinServer struct {
	cfg    JoinServerConfig
	joins  sync.WaitGroup // the joins in progress
	moving sync.Mutex     // held by a join that may change this host's address
}

// NewJoinServer returns a JoinServer. It accepts no host until Run is called.
func NewJoinServer(cfg JoinServerConfig) *JoinServer { return &JoinServer{cfg: cfg} }

// Run serves joins, the only protocol without a client certificate, until ctx ends.
func (s *JoinServer) Run(ctx context.Context) error {
	l := s.cfg.Listener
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
		s.joins.Go(func() {
			err := trust.ServeJoin(conn.(*tls.Conn), func(req trust.JoinRequest) (trust.JoinResponse, error) {
				return s.admit(ctx, conn, req)
			})
			if err != nil {
				s.cfg.Logger.Warn("a host did not join", "from", conn.RemoteAddr(), "error", err)
			}
		})
	}
}

// WaitForJoins waits for the joins in progress. Call it after Run has returned.
func (s *JoinServer) WaitForJoins() { s.joins.Wait() }

// forward sends a join request to the leader, through this host's own API.
func (s *JoinServer) forward(ctx context.Context, req trust.JoinRequest) (trust.JoinResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	var resp trust.JoinResponse
	err := s.cfg.Links.Client(s.cfg.Self.Addr()).Post(ctx, "/v1/enrol", nil, req, &resp)
	if err != nil {
		code := api.CodeOf(err)
		return resp, &trust.JoinRefused{Why: err.Error(), Retry: code == api.CodeNoLeader || code == api.CodeUnknown || code == api.CodeInternal}
	}
	return resp, nil
}
