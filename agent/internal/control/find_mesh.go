package control

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/address"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// findTimeout bounds the search for a member. Gossip accepts the new address of a host only 10 s after its failure.
	findTimeout  = 30 * time.Second
	findInterval = 500 * time.Millisecond
	maxFindSeeds = 16
)

// findMesh makes a member find its own mesh at the addresses of the request, for example after all hosts have got new
// ones. The hosts recognise each other by their certificates, so it needs neither a token nor a leader.
func (ctl *Control) findMesh(ctx context.Context, tx *transaction, req api.JoinRequest) (api.JoinResponse, error) {
	if !tx.caller.Local || req.Token != "" || req.Name != "" || len(req.Seeds) == 0 {
		return api.JoinResponse{}, ctl.alreadyMemberError()
	}
	if len(req.Seeds) > maxFindSeeds {
		return api.JoinResponse{}, api.Errorf(api.CodeInvalid, "join: %d addresses; name at most %d", len(req.Seeds), maxFindSeeds)
	}

	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	hosts, errs := make([]string, len(req.Seeds)), make([]error, len(req.Seeds))
	var finding sync.WaitGroup
	for i, seed := range req.Seeds {
		finding.Go(func() { hosts[i], errs[i] = ctl.findMember(ctx, seed) })
	}
	finding.Wait()

	resp := api.JoinResponse{MeshID: ctl.self.MeshID(), Name: ctl.self.MeshName(), Host: ctl.self.Name}
	for i, host := range hosts {
		if errs[i] != nil {
			errs[i] = fmt.Errorf("%s: %w", clip.Text(req.Seeds[i]), errs[i])
			resp.Warnings = append(resp.Warnings, errs[i].Error())
		} else {
			resp.Found = append(resp.Found, host)
		}
	}
	if len(resp.Found) == 0 {
		return api.JoinResponse{}, api.Errorf(api.CodeRejected, "find mesh %s: %v; name another of its hosts that runs and is no worker", resp.Name, errors.Join(errs...))
	}
	return resp, nil
}

// findMember contacts the member whose mesh port is at seed, until gossip lists it as alive. It returns its name.
func (ctl *Control) findMember(ctx context.Context, seed string) (string, error) {
	addr := address.WithPort(seed, ctl.self.Port)
	host, err := ctl.connections.HostAt(ctx, addr)
	if err != nil {
		return "", err
	}
	if host == ctl.self.Name {
		return "", errors.New("that is this host")
	}

	// A worker may not ask for the gossip port. Hosts usually share it.
	var other api.Version
	if ctl.connections.Client(addr).Get(ctx, "/v1/version", nil, &other) != nil || other.GossipPort == 0 {
		_, other.GossipPort = ctl.pool.LocalAddr()
	}
	ip, _, _ := net.SplitHostPort(addr)
	for {
		err := ctl.pool.Contact(ctx, net.JoinHostPort(ip, strconv.Itoa(other.GossipPort)))
		if m, _ := gossip.Find(ctl.pool.Members(), host); err == nil && m.Status == gossip.StatusAlive {
			return host, nil
		}
		if !sleep.For(ctx, findInterval) {
			return "", fmt.Errorf("host %s answers, but not at its gossip port %d; open that for TCP and UDP", host, other.GossipPort)
		}
	}
}
