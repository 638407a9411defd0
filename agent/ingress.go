package agent

import (
	"context"
	"net"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/ingress"
	"github.com/ganglion-mesh/ganglion/internal/ingress/errorrate"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/network/floating"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// ingressParts are this host's ingress, and the parts that judge apps by its requests.
type ingressParts struct {
	*ingress.Manager
	trials  *errorrate.RolloutRequestCounter
	failing *errorrate.Monitor

	yieldsAddress atomic.Bool   // whether the leader asks this host to give up the ingress's address; see peerapi.ReportAck
	yieldChanged  chan struct{} // signalled when yieldsAddress changes; capacity 1
}

func (i *ingressParts) build(m *meshMember) {
	cfg := ingress.Config{
		Dir: m.store.path(dirIngress), Command: m.cfg.helpers.command(ingress.Command),
		Services: m.network.directory, Secrets: m.secrets.cache, Traffic: m.cfg.seams().Traffic, Routes: m.cfg.seams().Routes, Logger: m.log,
		Requests: m.cfg.seams().Requests,
		Rerouted: func() { wakeup.Send(i.failing.Changed) },
		Reported: func(fault string) {
			m.warnings.Set(troubles.HostIngress, "ingress", fault)
			m.host.decommission.Wake()
			wakeup.Send(m.reportNow)
		},
	}
	if net.ParseIP(m.cfg.Bind).IsLoopback() {
		cfg.Bind = m.cfg.Bind
	}
	if d, ok := m.driver.driver.(workload.SecretsDriver); ok && m.cfg.seams().Network == nil && m.cfg.seams().Driver == nil {
		cfg.Driver, cfg.Files = m.driver.driver, d.SecretFiles()
		cfg.LogFile = func(id workload.CopyID) string {
			_, stderr := m.driver.outputs.Paths(id)
			return stderr
		}
	}
	i.Manager, i.yieldChanged = ingress.New(cfg), make(chan struct{}, 1)
	i.trials, i.failing = m.newRolloutRequestCounter(), m.newFailingAppWatch()
}

func (i *ingressParts) services(addresses *floating.Manager) []service {
	return []service{
		{"ingress", i.Run},
		{"address of the ingress", func(ctx context.Context) error { return i.watchReadiness(ctx, addresses) }},
		{"requests to versions on trial", i.trials.Run},
		{"failing requests", i.failing.Run},
	}
}

func (i *ingressParts) addToReport(rep *peerapi.Report, addresses *floating.Manager) {
	rep.Ingress, rep.Trials = i.Report(), i.trials.Reports()
	requests := i.failing.TrafficHealth()
	rep.Failing, rep.Served, rep.Outliers = requests.Failing, requests.Served, requests.Outliers

	if why, own := addresses.IngressAddressProblem(); why != "" {
		rep.Address = &peerapi.AddressReport{Why: why, Own: own}
		rep.KindedNotes = append(rep.KindedNotes, api.Note{Kind: troubles.HostIngress, Text: "cannot hold the address of the ingress: " + why})
	}
}

func (i *ingressParts) setYieldsAddress(yields bool) {
	if i.yieldsAddress.Swap(yields) != yields {
		wakeup.Send(i.yieldChanged)
	}
}

// watchReadiness notifies the keeper of floating addresses whether this host is ready to hold the ingress's floating
// address, until ctx ends.
func (i *ingressParts) watchReadiness(ctx context.Context, addresses *floating.Manager) error {
	for {
		changed := i.Changed()
		addresses.SetIngressReady(i.Ready() && !i.yieldsAddress.Load())
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-i.yieldChanged:
		}
	}
}
