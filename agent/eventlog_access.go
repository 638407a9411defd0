package agent

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/natsserver"
)

func (h *hostInfo) NATS(callerRights topology.Rights, dialledAddr string) api.NATS {
	out := api.NATS{Embedded: len(h.cfg.NATS) == 0, Patterns: natsserver.ScopeOf(callerRights).Patterns(h.self.MeshName())}
	if len(out.Patterns) > 0 {
		out.Subjects = out.Patterns[0]
	}
	switch {
	case !out.Embedded:
		out.URLs, out.Note = h.cfg.describeNATS()
		if dialledAddr == "" {
			out.CAFile, out.CredsFile = h.cfg.NATSCA, h.cfg.NATSCreds
		}
	case dialledAddr != "":
		out.URLs, out.Access = h.nats.OperatorURLs(dialledAddr), api.NATSByCertificate
		out.Note = "the servers ask for the certificate of ganglion login; subscribers never publish"
	default:
		out.URLs = h.nats.URLs()
		out.Note = "the servers ask for the certificate of ganglion login, because the NATS port of this host is not open to its programs; the agent's log says why"
		if local := h.nats.LocalURL(); local != "" {
			out.URLs, out.Access = slices.Insert(slices.DeleteFunc(out.URLs, func(u string) bool { return u == local }), 0, local), api.NATSOpen
			out.Note = "on this host any client may subscribe at the first address, and never publish; elsewhere, run ganglion login and then ganglion nats"
		}
	}
	if out.URLs == nil {
		out.URLs = []string{}
	}
	return out
}
