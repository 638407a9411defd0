package eventlog

import (
	"crypto/tls"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// Scope is the part of the events that an operator may read. The zero value covers nothing.
type Scope struct {
	Whole bool     // whether the operator may read the events of the whole mesh
	Apps  []string // the apps whose events the operator may read, unless Whole is set
}

// Patterns returns the NATS subject patterns that the scope covers. Only a whole-mesh scope includes reflex events, because
// their subjects name no app.
func (s Scope) Patterns(mesh string) []string {
	root := subjects.Root + "." + mesh + "."
	if s.Whole {
		return []string{root + ">"}
	}
	var patterns []string
	for _, app := range s.Apps {
		if subjects.ValidName(app) {
			patterns = append(patterns, root+"app."+app+".>", root+"rollout."+app+".>", root+"intent."+app+".>")
		}
	}
	return patterns
}

// admitOperator admits a client whose certificate belongs to an operator, and gives it the rights of its scope.
func (a *clientAuth) admitOperator(c server.ClientAuthentication, state *tls.ConnectionState) bool {
	if a.cfg.Operator == nil || len(state.PeerCertificates) == 0 {
		return false
	}
	scope, ok := a.cfg.Operator(*state)
	if ok {
		c.RegisterUser(&server.User{Permissions: a.operatorRights(scope)})
	}
	return ok
}

// operatorRights lets an operator subscribe within a scope, and publish no event.
func (a *clientAuth) operatorRights(s Scope) *server.Permissions {
	if s.Whole {
		return a.readerRights(proxyAPIToken)
	}
	subscribe := &server.SubjectPermission{Allow: s.Patterns(a.cfg.Mesh)}
	if len(subscribe.Allow) == 0 { // nats-server treats an empty list as "allow all", so allow one subject that has no events
		subscribe.Allow = []string{subjects.Root + "." + a.cfg.Mesh}
	}
	return &server.Permissions{Publish: &server.SubjectPermission{Allow: []string{}}, Subscribe: subscribe}
}
