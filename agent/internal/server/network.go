package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/http"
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

// servicesAPI serves the names table and the service addresses of this host.
type servicesAPI struct {
	pool     *gossip.Pool
	dialer   mesh.Dialer
	names    DiscoveryTableSource
	services Services
}

// getNamesTable is the blocking read of the names table's changes, at the leader.
func (s *servicesAPI) getNamesTable(r *http.Request, _ []byte) (any, error) {
	q := r.URL.Query()
	version, _ := strconv.ParseUint(q.Get("version"), 10, 64) // without a cursor, the answer is the whole table
	read := names.ChangesRequest{At: names.Cursor{Journal: q.Get("journal"), Version: version}, Patch: q.Get("patch") == "true"}
	return s.names.After(r.Context(), read, mesh.ParseWait(q))
}

func (s *servicesAPI) getLocalServices(*http.Request, []byte) (any, error) {
	return s.services.Describe(), nil
}

// getLocalEndpoints tests whether another host can connect to this host's ready copies of an app.
func (s *servicesAPI) getLocalEndpoints(r *http.Request, _ []byte) (any, error) {
	return s.services.TryCopies(r.Context(), r.PathValue("app")), nil
}

// postProbePorts tests TCP connections to ports of the calling host. It never connects to any other host.
func (s *servicesAPI) postProbePorts(r *http.Request, body []byte) (any, error) {
	var req peerapi.TryRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	c, err := callerOf(r)
	if err != nil || !c.isHost(c.peer.Host) {
		return nil, api.Errorf(api.CodeDenied, "try ports: only an agent may, and only its own")
	}
	if len(req.Ports) > peerapi.MaxTried || slices.ContainsFunc(req.Ports, func(p int) bool { return p < 1 || p > math.MaxUint16 }) {
		return nil, api.Errorf(api.CodeInvalid, "try ports: want at most %d ports from 1 to 65535", peerapi.MaxTried)
	}
	asker, known := gossip.Find(s.pool.Members(), c.peer.Host)
	if !known {
		return nil, api.Errorf(api.CodeNotFound, "try ports of host %s: gossip does not know it", c.peer.Host)
	}

	ctx, cancel := context.WithTimeout(r.Context(), mesh.TryTimeout)
	defer cancel()
	outcomes := make([]string, len(req.Ports))
	var dials sync.WaitGroup
	for i, port := range req.Ports {
		dials.Go(func() {
			switch conn, err := s.dialer.Dial(ctx, net.JoinHostPort(asker.Addr, strconv.Itoa(port))); {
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

// postProbeOverlayLink sends test datagrams to the calling host through the overlay link. It never sends to any other host.
func (s *servicesAPI) postProbeOverlayLink(r *http.Request, body []byte) (any, error) {
	var req peerapi.TryLinkRequest
	if err := decodeFromAgent(body, &req); err != nil {
		return nil, err
	}
	c, err := callerOf(r)
	if err != nil || !c.isHost(c.peer.Host) {
		return nil, api.Errorf(api.CodeDenied, "try link: only an agent may, and only its own")
	}
	mtu, err := s.services.TryLink(c.peer.Host, req)
	if err != nil {
		return nil, api.Errorf(api.CodeRejected, "try link of host %s: %v", c.peer.Host, err)
	}
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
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
