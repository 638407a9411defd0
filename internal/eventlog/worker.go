package eventlog

import (
	"crypto/tls"
	"slices"
	"strings"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// admitWorker authenticates a worker, a host with limited trust, by its certificate. It may publish its own events, like any
// host. It may subscribe only to the events configured for it, gets no free text, and cannot read the JetStream stream.
func (a *clientAuth) admitWorker(c server.ClientAuthentication, state *tls.ConnectionState) bool {
	if a.cfg.Worker == nil || len(state.PeerCertificates) == 0 {
		return false
	}
	host, allowedPatterns, ok := a.cfg.Worker(*state)
	if !ok || !subjects.ValidName(host) {
		return false
	}

	subscribe := []string{subjectReceipt + host, subjectRoutes + "*"}
	for _, pattern := range allowedPatterns {
		if f, err := subjects.CompileFilter(pattern); err == nil {
			subscribe = append(subscribe, subjects.Root+"."+a.cfg.Mesh+"."+f.Pattern())
		}
	}

	c.RegisterUser(&server.User{Permissions: a.cfg.allowStreamPublishing(&server.Permissions{
		Publish:   &server.SubjectPermission{Allow: append(publishRights(a.cfg.Mesh, host, false), subjectReceiptRequest+host)},
		Subscribe: &server.SubjectPermission{Allow: subscribe},
	}, host)})
	return true
}

// WorkerRecords reports whether an event that a worker host has supplied is plausible. The worker must be named as its
// source. It must also be an event that this host is allowed to publish, unlike a leader's decision or news about another
// host.
func WorkerRecords(host string, e events.Event) bool {
	const mesh = "any"
	subject := strings.Split(subjects.NATSSubject(mesh, e), ".")
	return e.Source == events.SourcePrefix+host && slices.ContainsFunc(publishRights(mesh, host, false), func(allowed string) bool {
		return subjects.MatchTokens(strings.Split(allowed, "."), subject)
	})
}
