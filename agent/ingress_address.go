package agent

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// watchIngressReadiness notifies the keeper of floating addresses whether this host is ready to hold the ingress's floating
// address, until ctx ends.
func (m *meshMember) watchIngressReadiness(ctx context.Context) error {
	for {
		changed := m.ingress.Changed()
		m.reflexes.Addresses().SetIngressReady(m.ingress.Ready() && !m.yieldsAddress.Load())
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-m.yieldChanged:
		}
	}
}

// addIngressAddressProblem adds to a report why this host cannot hold the address of the ingress.
func (r *hostReportBuilder) addIngressAddressProblem(rep *peerapi.Report) {
	if why, own := r.reflexes.Addresses().IngressAddressProblem(); why != "" {
		rep.Address = &peerapi.AddressReport{Why: why, Own: own}
		rep.KindedNotes = append(rep.KindedNotes, api.Note{Kind: troubles.HostIngress, Text: "cannot hold the address of the ingress: " + why})
	}
}
