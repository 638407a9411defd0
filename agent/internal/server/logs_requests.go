package server

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// requestsQuery selects requests that an ingress has stored.
type requestsQuery struct {
	control.AppCopies
	logFilter
	version string
	tail    int
}

func parseRequestsQuery(in control.Input) (q requestsQuery, err error) {
	if isSet(in, "follow") {
		return q, api.Errorf(api.CodeInvalid, "requests cannot be followed; leave out follow, and ask again with since")
	}
	tail := cmp.Or(in.Query.Get("tail"), strconv.Itoa(api.DefaultRequests))
	if q.tail, err = strconv.Atoi(tail); err != nil || q.tail < 1 || q.tail > api.MaxRequests {
		return q, api.Errorf(api.CodeInvalid, "tail %q: want a number of requests from 1 to %d", clip.Text(tail), api.MaxRequests)
	}
	if q.AppCopies, err = appCopies(in); err != nil {
		return q, err
	}
	q.version = in.Query.Get("version")
	q.logFilter, err = parseLogFilter(in.Query)
	return q, err
}

func (q requestsQuery) selects(r proxy.Request) bool {
	switch {
	case q.N != nil && r.Copy != *q.N, q.version != "" && r.Version != q.version:
		return false
	case r.Time.Before(q.since), !q.until.IsZero() && !r.Time.Before(q.until):
		return false
	}
	return q.grep == nil || slices.ContainsFunc([]string{r.ID, strconv.Itoa(r.Status), r.Path}, q.grep.MatchString)
}

// getLocalRequests lists the requests to an app that the ingress of this host has stored.
func (a *outputAPI) getLocalRequests(w http.ResponseWriter, r *http.Request) {
	q, err := parseRequestsQuery(inputOf(r, nil))
	var stored proxy.Records
	if err == nil {
		stored, err = a.requests(r.Context(), q.App)
	}
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	list := []api.IngressRequest{}
	for request := range stored.All() {
		if r.Context().Err() != nil { // a search with a costly pattern may outlast its caller
			return
		}
		if q.selects(request) {
			list = append(list, toAPIRequest(request, a.self.Name, q.App))
		}
	}
	wire.WriteJSON(w, http.StatusOK, api.LastRequests(list, q.tail))
}

func toAPIRequest(r proxy.Request, host, app string) api.IngressRequest {
	out := api.IngressRequest{
		ID: r.ID, Time: r.Time, Seconds: r.Took.Seconds(), Host: host, App: app, Method: r.Method, Path: r.Path,
		Status: r.Status, GRPCStatus: int(r.GRPCStatus), Version: r.Version,
	}
	if r.Copy >= 0 {
		out.Copy = workload.CopyID{App: app, N: r.Copy}.String()
	}
	return out
}

// getRequests lists the requests to an app that the ingresses of all hosts have stored. It works without a leader.
func (a *outputAPI) getRequests(w http.ResponseWriter, r *http.Request) {
	q, err := parseRequestsQuery(inputOf(r, nil))
	if err != nil {
		wire.WriteError(w, err)
		return
	}

	lists, missing := control.AskHosts[[]api.IngressRequest](r.Context(), a.pool, a.connections, "/v1/local/requests/"+url.PathEscape(q.App), r.URL.Query())
	all := []api.IngressRequest{}
	for host, list := range lists {
		for _, request := range list {
			request.Host, request.App = host, q.App // a worker must not speak for another host or app
			all = append(all, request)
		}
	}
	for _, host := range missing {
		w.Header().Add(wire.HeaderMissing, host)
	}
	wire.WriteJSON(w, http.StatusOK, api.LastRequests(all, q.tail))
}
