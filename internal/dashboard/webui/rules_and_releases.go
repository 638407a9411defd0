package webui

import (
	"net/http"
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/watch"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func (a *agentProxyHandlers) serveRuleStates(w http.ResponseWriter, r *http.Request) {
	states, err := watch.RuleStates(r.Context(), a.client, r.FormValue("name"))
	writeResult(w, states, err)
}

func (a *agentProxyHandlers) serveReleases(w http.ResponseWriter, r *http.Request) {
	releases, err := watch.Releases(r.Context(), a.client, r.FormValue("project"))
	writeResult(w, releases, err)
}

// serveRollbackPreview answers with the action that returns a project to a release. It changes nothing.
func (a *agentProxyHandlers) serveRollbackPreview(w http.ResponseWriter, r *http.Request) {
	release, err := strconv.Atoi(r.FormValue("to"))
	if err != nil || release < 1 {
		wire.WriteError(w, api.Errorf(api.CodeInvalid, "preview a rollback: %.20q is not the number of a release", r.FormValue("to")))
		return
	}
	action, err := watch.PreviewRollback(r.Context(), a.client, r.FormValue("project"), release)
	writeResult(w, action, err)
}
