package server

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// handler serves a request, and returns a value to send as JSON.
type handler func(r *http.Request, body []byte) (any, error)

// ReadBody reads the body of a request, up to the limit of its route.
func ReadBody(r *http.Request) ([]byte, error) {
	limit := int64(wire.MaxBody)
	switch r.URL.Path {
	case "/v1/report", "/v1/report/changes":
		limit = wire.MaxReport
	case "/v1/restore":
		limit = wire.MaxRestore
	}
	if r.ContentLength > limit && limit == wire.MaxRestore { // refuse at once, because reading that much takes long
		return nil, api.Errorf(api.CodeInvalid, "restore: the snapshot has %s as JSON, the limit is %s; nothing was changed; take an earlier snapshot",
			bytesize.Binary(r.ContentLength), bytesize.Binary(limit))
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, limit+1))
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "read request: %v", err)
	}
	if int64(len(body)) > limit {
		return nil, api.Errorf(api.CodeInvalid, "read request: larger than %d bytes", limit)
	}
	return body, nil
}

// decodeFromAgent decodes a request from another agent. It allows unknown fields, because a newer release may add some. If
// its reports were rejected for that, the host would appear to be down.
func decodeFromAgent(body []byte, v any) error {
	if err := json.Unmarshal(body, v); err != nil {
		return api.Errorf(api.CodeInvalid, "read request: %v", err)
	}
	return nil
}

// Decode reads a request body; unknown fields are refused, so that a misspelt
// one is not silently ignored.
func Decode(body []byte, v any) error {
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil {
		return api.Errorf(api.CodeInvalid, "read request: %v", err)
	}
	if dec.More() {
		return api.Errorf(api.CodeInvalid, "read request: more than one JSON value")
	}
	return nil
}

const commitTimeout = 10 * time.Second

// commit proposes cmd to Raft, and turns a rejection into an API error. It works only on the leader. Within a batch it
// only adds cmd to the draft.
func commit(r *http.Request, raft *mesh.LocalRaftServer, cmd state.Command) (state.Result, error) {
	if d, ok := r.Context().Value(draftKey{}).(*draft); ok {
		return d.add(cmd)
	}
	cmd.RequestID = r.Header.Get(wire.HeaderRequest)
	return commitWithin(r, raft, cmd, commitTimeout)
}

// commitWithin is like commit, outside of a batch and without the request's idempotency key.
func commitWithin(r *http.Request, raft *mesh.LocalRaftServer, cmd state.Command, timeout time.Duration) (state.Result, error) {
	node := raft.Node()
	if node == nil {
		return state.Result{}, &consensus.NotLeaderError{}
	}
	if why := node.State().CheckGrowth(cmd); why != nil {
		return state.Result{}, mesh.Rejection(why)
	}
	if cmd.By == "" {
		cmd.By = requesterOf(r)
	}
	if err := node.RequireFeatureLevel(r.Context(), cmd); err != nil {
		return state.Result{}, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	res, err := node.Apply(ctx, cmd)
	if err != nil {
		return res, err
	}
	if res.Err != nil {
		return res, mesh.Rejection(res.Err)
	}
	return res, nil
}

func copyNumber(r *http.Request) (*int, error) {
	s := r.URL.Query().Get("copy")
	if s == "" {
		return nil, nil
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 0 {
		return nil, api.Errorf(api.CodeInvalid, "copy %q: want a number", s)
	}
	return &n, nil
}
