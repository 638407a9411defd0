package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	// tryHostsAtOnce is how many hosts test the ports of their copies at the same time, for one request.
	tryHostsAtOnce = 64
	// tryTimeout limits a reachability test of an app's ports. Each host asks another host to connect to it, and there is
	// enough time to try a second one.
	tryTimeout = 8 * time.Second
)

// NamesQuery asks for the changes of the names table, and waits for some.
type NamesQuery struct {
	Changes names.ChangesRequest
	Wait    time.Duration
}

// getNames is the blocking read of the names table's changes, at the leader.
func (ctl *Control) getNames(ctx context.Context, _ *transaction, q NamesQuery) (names.Update, error) {
	return ctl.cfg.Names.After(ctx, q.Changes, q.Wait)
}

func (ctl *Control) getLocalServices(context.Context, *transaction, None) (api.Services, error) {
	return ctl.cfg.Services.Describe(), nil
}

// tryLocalEndpoints tests whether another host can connect to this host's ready copies of an app.
func (ctl *Control) tryLocalEndpoints(ctx context.Context, _ *transaction, app string) (map[string]map[string]api.PortReach, error) {
	return ctl.cfg.Services.TryCopies(ctx, app), nil
}

// tryPorts tests TCP connections to ports of the calling host. It never connects to any other host.
func (ctl *Control) tryPorts(ctx context.Context, tx *transaction, req peerapi.TryRequest) ([]string, error) {
	if !tx.caller.IsHost(tx.caller.Peer.Host) {
		return nil, api.Errorf(api.CodeDenied, "try ports: only an agent may, and only its own")
	}
	if len(req.Ports) > peerapi.MaxTried || slices.ContainsFunc(req.Ports, func(p int) bool { return p < 1 || p > math.MaxUint16 }) {
		return nil, api.Errorf(api.CodeInvalid, "try ports: want at most %d ports from 1 to 65535", peerapi.MaxTried)
	}
	asker, known := gossip.Find(ctl.pool.Members(), tx.caller.Peer.Host)
	if !known {
		return nil, api.Errorf(api.CodeNotFound, "try ports of host %s: gossip does not know it", tx.caller.Peer.Host)
	}

	ctx, cancel := context.WithTimeout(ctx, mesh.TryTimeout)
	defer cancel()
	outcomes := make([]string, len(req.Ports))
	var dials sync.WaitGroup
	for i, port := range req.Ports {
		dials.Go(func() {
			switch conn, err := ctl.cfg.Dialer.Dial(ctx, net.JoinHostPort(asker.Addr, strconv.Itoa(port))); {
			case err == nil:
				conn.Close()
				outcomes[i] = api.ReachOpen
			case errors.Is(err, syscall.ECONNREFUSED):
				outcomes[i] = api.ReachRefused
			default:
				outcomes[i] = api.ReachFiltered
			}
		})
	}
	dials.Wait()
	return outcomes, nil
}

// tryLink sends test datagrams to the calling host through the overlay link. It never sends to any other host.
func (ctl *Control) tryLink(_ context.Context, tx *transaction, req peerapi.TryLinkRequest) (peerapi.TryLinkResponse, error) {
	if !tx.caller.IsHost(tx.caller.Peer.Host) {
		return peerapi.TryLinkResponse{}, api.Errorf(api.CodeDenied, "try link: only an agent may, and only its own")
	}
	mtu, err := ctl.cfg.Services.TryLink(tx.caller.Peer.Host, req)
	if err != nil {
		return peerapi.TryLinkResponse{}, api.Errorf(api.CodeRejected, "try link of host %s: %v", tx.caller.Peer.Host, err)
	}
	from, _ := netip.ParseAddrPort(tx.caller.Addr)
	return peerapi.TryLinkResponse{MTU: mtu, Caller: from.Addr().Unmap()}, nil
}

// addEndpointReachability sets Endpoint.Reach. It asks the host of each endpoint to have the ports tested from another host.
func addEndpointReachability(ctx context.Context, pool *gossip.Pool, connections *mesh.HostConnections, app string, list []api.Endpoint) {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	onHost := map[string][]*api.Endpoint{}
	for i, e := range list {
		if len(e.Ports) > 0 {
			onHost[e.Host] = append(onHost[e.Host], &list[i])
		}
	}

	members, turns := mesh.ByName(pool.Members()), make(chan struct{}, tryHostsAtOnce)
	var asking sync.WaitGroup
	for host, endpoints := range onHost {
		turns <- struct{}{}
		asking.Go(func() {
			defer func() { <-turns }()
			var found map[string]map[string]api.PortReach
			why := "the copy has no service address yet"
			if err := connections.ClientForMember(members[host]).Get(ctx, "/v1/local/endpoints/"+url.PathEscape(app), nil, &found); err != nil {
				why = "host " + host + " does not answer"
			}
			for _, e := range endpoints {
				e.Reach = map[string]api.PortReach{}
				for port := range e.Ports {
					e.Reach[port] = cmp.Or(found[e.Copy][port], api.PortReach{Outcome: api.ReachUnknown, Why: why})
				}
			}
		})
	}
	asking.Wait()
}

// connectivityWarnings returns warnings about an app's connectivity, such as a port that listens only on loopback. Each warning
// appears once, and names the first copy or host that is affected.
func connectivityWarnings(state *state.State, st topology.AppStatus, reports HostReports, singleHostMesh bool) (notes []string) {
	app, _ := state.App(st.App)
	refers, now, seen := len(app.Spec.References()) > 0, time.Now(), map[string]bool{}
	note := func(key, text string) {
		if !seen[key] {
			seen[key], notes = true, append(notes, text)
		}
	}

	for _, c := range st.Copies {
		r, _ := reports.Of(c.Host, now).LastKnown()
		if r.Services == nil {
			continue
		}
		if why := clip.Text(r.Services.Why); refers && r.Services.Mode == api.ServicesForward {
			note("why "+why, fmt.Sprintf("%s on %s reaches other apps through a forwarder on loopback, because %s: names do not resolve there, and traffic is slower",
				st.App, c.Host, why))
		}
		for _, ready := range r.Services.Ready {
			if singleHostMesh && !ready.Own.IsValid() || len(ready.Loopback) == 0 || ready.Copy.String() != c.ID {
				continue
			}
			for _, port := range slices.Sorted(maps.Keys(ready.Loopback)) {
				note("port "+port, fmt.Sprintf("port %s of %s: %s", port, c.ID, peerapi.LoopbackRemedyOf(ready.Listening, port)))
			}
		}
	}
	return notes
}
