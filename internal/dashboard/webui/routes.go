package webui

import "net/http"

// routes returns the queries and actions that the browser may send to the agent.
func (a *agentProxyHandlers) routes() map[string]http.HandlerFunc {
	return map[string]http.HandlerFunc{
		"GET /why":                     a.serveCausingEvents,
		"GET /whatif":                  a.serveHostLossPreview,
		"GET /rule":                    a.serveRuleStates,
		"GET /releases":                a.serveReleases,
		"GET /release-rollback":        a.serveRollbackPreview,
		"POST /v1/apps/{app}/restart":  a.forwardAction,
		"POST /v1/apps/{app}/stop":     a.forwardAction,
		"POST /v1/apps/{app}/start":    a.forwardAction,
		"POST /v1/apps/{app}/rollback": a.forwardAction,
		"POST /v1/apps/{app}/dismiss":  a.forwardAction,
		"POST /v1/sets/{set}/rollback": a.forwardAction,
		"POST /v1/thaw":                a.forwardAction,
	}
}
