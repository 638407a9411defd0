package events

import (
	"crypto/tls"
	"slices"
	"strings"

	"github.com/nats-io/nats-server/v2/server"
)

// checkWorker admits a worker. It publishes like a host that is no voter, and cannot read the stream.
func (a *clientAuth) checkWorker(c server.ClientAuthentication, state *tls.ConnectionState) bool {
	if a.cfg.Worker == nil || len(state.PeerCertificates) == 0 {
		return false
	}
	host, hears, ok := a.cfg.Worker(*state)
	if !ok || !isName(host) {
		return false
	}
	subscribe := []string{subjectReceipt + host, subjectRoutes + "*"}
	for _, pattern := range hears {
		if f, err := CompileFilter(pattern); err == nil {
			subscribe = append(subscribe, subjectRoot+"."+a.cfg.Mesh+"."+f.pattern())
		}
	}
	c.RegisterUser(&server.User{Permissions: a.cfg.allowFeeding(&server.Permissions{
		Publish:   &server.SubjectPermission{Allow: append(publishRights(a.cfg.Mesh, host, false), subjectAsk+host)},
		Subscribe: &server.SubjectPermission{Allow: subscribe},
	}, host)})
	return true
}

// WorkerRecords reports whether the named worker may have recorded e: the worker is its source, and it
// is no event of a leader or of another host.
func WorkerRecords(host string, e Event) bool {
	const mesh = "any"
	subject := strings.Split(NATSSubject(mesh, e), ".")
	return e.Source == sourcePrefix+host && slices.ContainsFunc(publishRights(mesh, host, false), func(allowed string) bool {
		return matchTokens(strings.Split(allowed, "."), subject)
	})
}
