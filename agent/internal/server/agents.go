package server

import (
	"context"
	"errors"
	"net/http"
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/data/mirrors"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// postReport takes a host's report. A voter relays it for a host that cannot reach the leader directly.
func (s *Server) postReport(w http.ResponseWriter, r *http.Request) {
	body, err := ReadBody(r)
	var ack any
	if err == nil {
		ack, err = s.call(control.Report.Bind(agentBody), r, body)
	}
	if relay, ok := errors.AsType[*control.RelayError](err); ok {
		ack, err = s.relayReport(r, relay)
	}
	s.respond(w, r, ack, err)
}

// serveCopyData serves the data of a copy to the host that it moves to. Errors are plain text,
// which the other host shows in its report.
func (s *Server) serveCopyData(w http.ResponseWriter, r *http.Request) {
	h, err := s.copyDataHandler(r.Context(), callerOf(r), r.PathValue("id"))
	if err != nil {
		s.log.Debug("hand over data of a copy", "error", err)
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	h.ServeHTTP(w, r)
}

func (s *Server) copyDataHandler(ctx context.Context, c rights.Caller, transfer string) (http.Handler, error) {
	id, err := strconv.ParseUint(transfer, 10, 64)
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "read data: %q is not the number of a transfer", transfer)
	}
	if !c.IsHost(c.Peer.Host) {
		return nil, api.Errorf(api.CodeDenied, "read data of transfer %d: only the agent of the host that the copy moves to may", id)
	}
	h, err := s.data.OutgoingTransferHandler(ctx, c.Peer.Host, id)
	if errors.Is(err, volumes.ErrNotOrdered) {
		return nil, api.Errorf(api.CodeDenied, "read data of transfer %d from host %s to host %s: %v", id, s.self.Name, c.Peer.Host, err)
	}
	return h, err
}

// serveMirror sends one update of a copy's data to the host that holds its mirror. Errors are plain text, as in
// serveCopyData.
func (s *Server) serveMirror(w http.ResponseWriter, r *http.Request) {
	h, err := s.mirrorHandler(callerOf(r), r.PathValue("app"), r.URL.Query().Get("copy"), r.PathValue("id"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	h.ServeHTTP(w, r)
}

func (s *Server) mirrorHandler(c rights.Caller, app, number, holder string) (http.Handler, error) {
	n, err := control.ParseCopyNumber(number)
	id, badID := strconv.ParseUint(holder, 10, 64)
	if err != nil || n == nil || badID != nil || !c.IsHost(c.Peer.Host) {
		return nil, mirrors.ErrNotOrdered
	}
	return s.mirrors.MirrorUpdateHandler(state.Holder{Host: c.Peer.Host, ID: id}, workload.CopyID{App: app, N: *n})
}
