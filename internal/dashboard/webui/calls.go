package webui

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/watch"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// maxBody bounds the body of a request from the browser.
const maxBody = 4 << 10

// agentProxyHandlers forwards the dashboard's queries and actions to the agent.
type agentProxyHandlers struct {
	client *client.Client
	write  bool
}

func (a *agentProxyHandlers) serveCausingEvents(w http.ResponseWriter, r *http.Request) {
	lines, err := watch.Why(r.Context(), a.client, r.FormValue("target"))
	writeResult(w, lines, err)
}

func (a *agentProxyHandlers) serveHostLossPreview(w http.ResponseWriter, r *http.Request) {
	result, err := watch.WhatIf(r.Context(), a.client, r.URL.Query()["lose"])
	writeResult(w, result, err)
}

// serveRollback answers with the action that would roll an app back, or with null.
func (a *agentProxyHandlers) serveRollback(w http.ResponseWriter, r *http.Request) {
	action, err := watch.Rollback(r.Context(), a.client, r.FormValue("app"))
	writeResult(w, action, err)
}

// servePing succeeds if the agent answers now.
func (a *agentProxyHandlers) servePing(w http.ResponseWriter, r *http.Request) {
	_, err := a.client.Version(r.Context())
	writeResult(w, struct{}{}, err)
}

func (a *agentProxyHandlers) streamOutput(ctx context.Context, query url.Values, send func(watch.OutputUpdate) bool) {
	watch.FollowOutput(ctx, a.client, query.Get("target"), send)
}

// forwardAction forwards a POST to the same path of the agent's API, unless the dashboard is read-only.
func (a *agentProxyHandlers) forwardAction(w http.ResponseWriter, r *http.Request) {
	if !a.write {
		deny(w, "the dashboard is read-only; start it with ganglion ui --write")
		return
	}
	var in, out json.RawMessage
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(&in); err != nil {
		wire.WriteError(w, api.Errorf(api.CodeInvalid, "read request: %v", err))
		return
	}
	err := watch.PostAction(r.Context(), a.client, r.URL.RequestURI(), in, &out)
	writeResult(w, out, err)
}

func writeResult(w http.ResponseWriter, v any, err error) {
	if err != nil {
		wire.WriteError(w, watch.PlainError(err))
		return
	}
	wire.WriteJSON(w, http.StatusOK, v)
}
