package agent

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// dataLocator finds the hosts that have the data of copies.
type dataLocator struct {
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
}

// transferEndpoint returns the client and URL that fetch a transfer from another host.
func (l *dataLocator) transferEndpoint(host string, id uint64) (*http.Client, string, error) {
	return l.bulkTransferEndpoint(host, "/v1/local/data/"+strconv.FormatUint(id, 10))
}

// mirrorSyncEndpoint returns the client and URL with which a mirror's host fetches an update from the host that has the
// copy's data.
func (l *dataLocator) mirrorSyncEndpoint(o state.MirrorOrder) (*http.Client, string, error) {
	return l.bulkTransferEndpoint(o.Home, fmt.Sprintf("/v1/local/mirrors/%s/%d?copy=%d", o.Copy.App, o.Holder.ID, o.Copy.N))
}

func (l *dataLocator) bulkTransferEndpoint(host, path string) (*http.Client, string, error) {
	for _, h := range l.pool.Members() {
		if addr := h.Tags[mesh.TagMesh]; h.Name == host && h.Status == gossip.StatusAlive && addr != "" {
			return &http.Client{Transport: l.connections.BulkTransportFor(h)}, "https://" + addr + path, nil
		}
	}
	return nil, "", fmt.Errorf("host %s does not answer", host)
}

// locateData asks the leader which hosts have the data of an app's copies.
func (l *dataLocator) locateData(ctx context.Context, app string) (list []topology.CopyData, known bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, mesh.LeaderTimeout)
	defer cancel()
	var st topology.AppStatus
	err = l.connections.Client(l.self.Addr()).Get(ctx, "/v1/status", url.Values{"app": {app}}, &st)
	if err != nil && api.CodeOf(err) == api.CodeNotFound {
		return nil, false, nil
	}
	return st.Data, err == nil, err
}
