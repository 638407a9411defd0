package server

import (
	"cmp"
	"context"
	"net/http"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// status serves a read of the status: a list, or with ?app= one status. The cursor for the next blocking read is a header.
func status(op control.Op[control.StatusQuery, control.Status]) control.Bound {
	return control.Bound{Permission: op.Permission, Call: func(ctx context.Context, ctl *control.Control, caller rights.Caller, in control.Input) (any, error) {
		q := control.StatusQuery{App: in.Query.Get("app"), After: in.Query.Get("after"), Lost: isSet(in, "lost")}
		st, err := op.Call(ctx, ctl, caller, q)
		if err != nil {
			return nil, err
		}
		resp := withHeader{st.Apps, http.Header{}}
		if q.App != "" {
			resp.value = st.Apps[0]
		}
		if st.Cursor != "" {
			resp.header.Set(wire.HeaderCursor, st.Cursor)
		}
		return resp, nil
	}}
}

// getUsage answers with the usage of all hosts. A header names the hosts that gave no answer.
func getUsage(ctx context.Context, ctl *control.Control, caller rights.Caller, _ control.Input) (any, error) {
	usage, err := control.GetUsage.Call(ctx, ctl, caller, control.None{})
	resp := withHeader{usage.Hosts, http.Header{}}
	for _, host := range usage.Missing {
		resp.header.Add(wire.HeaderMissing, host)
	}
	return resp, err
}

// getNATS answers with the addresses that a NATS client needs. They depend on the address at which the caller reached this host.
func (s *Server) getNATS(w http.ResponseWriter, r *http.Request) {
	dialled := ""
	if r.TLS != nil {
		dialled = cmp.Or((&url.URL{Host: r.Host}).Hostname(), s.self.IP())
	}
	nats, err := control.GetNATS.Call(r.Context(), s.control, callerOf(r), dialled)
	s.respond(w, r, nats, err)
}
