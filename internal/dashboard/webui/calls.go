package webui

import (
	"compress/gzip"
	"encoding/json"
	"net/http"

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

// serveLogs streams the last lines of a copy, and then each new one.
func (a *agentProxyHandlers) serveLogs(w http.ResponseWriter, r *http.Request) {
	out := newJSONStream(w)
	defer out.Close()
	err := watch.Output(r.Context(), a.client, r.FormValue("target"), client.LogOptions{Follow: true, Tail: 200},
		func(lines []watch.OutputLine) bool { return out.send(lines) })
	if err != nil {
		out.send([]watch.OutputLine{{Text: err.Error(), Error: true}})
	}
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
		wire.WriteError(w, err)
		return
	}
	wire.WriteJSON(w, http.StatusOK, v)
}

// jsonStream is a response with one JSON value per line. It is always compressed, to about a tenth: every browser accepts
// that, and the dashboard's port may be forwarded over a slow link.
type jsonStream struct {
	*gzip.Writer
	control *http.ResponseController
}

func newJSONStream(w http.ResponseWriter) jsonStream {
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("Content-Encoding", "gzip")
	s := jsonStream{gzip.NewWriter(w), http.NewResponseController(w)}
	_ = s.control.Flush() // if this fails, the next send fails too
	return s
}

// send writes one value and flushes it. It reports whether the browser is still reading.
func (s jsonStream) send(v any) bool {
	return json.NewEncoder(s).Encode(v) == nil && s.Flush() == nil && s.control.Flush() == nil
}
