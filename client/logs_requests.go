package client

import (
	"context"
	"maps"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// Requests lists the requests to an app, or to a copy such as "web/2", that the ingresses of all hosts have stored, oldest
// first. Grep matches the id, the status or the path. A Tail of 0 means api.DefaultRequests. Follow and Run are refused.
// The second result names the hosts that returned no list.
func (c *Client) Requests(ctx context.Context, target string, o LogOptions) (list []api.IngressRequest, missing []string, err error) {
	return c.listRequests(ctx, "/v1/requests/", target, o)
}

// Requests is Client.Requests for the host's ingress.
func (l Local) Requests(ctx context.Context, target string, o LogOptions) (list []api.IngressRequest, missing []string, err error) {
	return l.client.listRequests(ctx, "/v1/local/requests/", target, o)
}

func (c *Client) listRequests(ctx context.Context, route, target string, o LogOptions) ([]api.IngressRequest, []string, error) {
	if o.Run != nil {
		return nil, nil, api.Errorf(api.CodeInvalid, "list the requests of %s: Run selects only output; use SinceTime and UntilTime", target)
	}
	app, query := splitTarget(target)
	maps.Copy(query, o.toQuery())
	list, head, err := getWithHeader[[]api.IngressRequest](ctx, c, route+url.PathEscape(app), query)
	return list, head.Values(wire.HeaderMissing), err
}
