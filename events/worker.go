package events

import (
	"crypto/tls"
	"slices"
	"strings"

	"github.com/nats-io/nats-server/v2/server"
)

// admitWorker admits a client whose certificate belongs to a worker. A worker may publish like a non-voting host, and cannot
// read the stream.
func (a *clientAuth) admitWorker(c server.ClientAuthentication, state *tls.ConnectionState) bool {
	if a.cfg.Worker == nil || len(state.PeerCertificates) == 0 {
		return false
	}
	host, hears, ok := a.cfg.Worker(*state)
	if !ok || !isValidSubjectName(host) {
		return false
	}

	subscribe := []string{subjectReceipt + host, subjectRoutes + "*"}
	for _, pattern := range hears {
		if f, err := CompileFilter(pattern); err == nil {
			subscribe = append(subscribe, subjectRoot+"."+a.cfg.Mesh+"."+f.pattern())
		}
	}

	c.RegisterUser(&server.User{Permissions: a.cfg.allowStreamPublishing(&server.Permissions{
		Publish:   &server.SubjectPermission{Allow: append(publishRights(a.cfg.Mesh, host, false), subjectReceiptRequest+host)},
		Subscribe: &server.SubjectPermission{Allow: subscribe},
	}, host)})
	return true
}

// WorkerRecords reports whether the named worker may have recorded e: the worker is e's source, and e is not reserved for a
// leader or for another host.
func WorkerRecords(host string, e Event) bool {
	const mesh = "any"
	subject := strings.Split(NATSSubject(mesh, e), ".")
	return e.Source == sourcePrefix+host && slices.ContainsFunc(publishRights(mesh, host, false), func(allowed string) bool {
		return matchSubjectTokens(strings.Split(allowed, "."), subject)
	})
}
