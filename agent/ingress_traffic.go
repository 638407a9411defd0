package agent

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/ingress/errorrate"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// trafficTimeout bounds a request for the ingress's counts, so that a hung ingress does not delay a scrape for long.
const trafficTimeout = time.Second

// readIngressTraffic reads the counts of this host's ingress, if it has one. It adds an empty entry for each
// routed app without a request, so that readers can distinguish an idle app from an unknown one.
func (m *meshMember) readIngressTraffic(ctx context.Context) ([]api.Traffic, error) {
	order := m.assignments.Current().Ingress
	if order == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, trafficTimeout)
	defer cancel()
	counted, err := m.ingress.Traffic(ctx)
	if err != nil {
		return nil, err
	}

	list, listed := make([]api.Traffic, 0, len(counted)), map[string]bool{}
	for _, t := range counted {
		list, listed[t.App] = append(list, toAPITraffic(t)), true
	}
	for _, r := range order.Routes {
		if !listed[r.App] {
			list, listed[r.App] = append(list, api.Traffic{App: r.App, Codes: map[int]uint64{}}), true
		}
	}
	return list, nil
}

func toAPITraffic(t proxy.Traffic) api.Traffic {
	out := api.Traffic{
		App: t.App, Version: t.Version, Codes: t.Codes, Seconds: t.Durations.Sum,
		Abandoned: t.Abandoned, Hanging: t.Hanging, Open: t.Open, Stray: t.Stray, FailedByClient: t.FailedByClient,
	}
	if len(t.Copies) > 0 {
		out.Copies = make(map[int]api.CopyTraffic, len(t.Copies))
	}
	for n, counts := range t.Copies {
		out.Copies[n] = api.CopyTraffic(counts)
	}
	for i, n := range t.Durations.Counts {
		if out.Timed += n; i < len(proxy.Bounds) {
			out.Durations = append(out.Durations, api.Bucket{LE: proxy.Bounds[i].Seconds(), Count: out.Timed})
		}
	}
	return out
}

// newRolloutRequestCounter builds the counter of ingress requests by which a rollout judges a new app version.
func (m *meshMember) newRolloutRequestCounter() *errorrate.RolloutRequestCounter {
	return &errorrate.RolloutRequestCounter{
		Apps: func() map[string]names.App {
			if m.assignments.Current().Ingress == nil {
				return nil
			}
			return m.network.names.Table().Apps
		},
		Changed: m.network.directory.Changed, // signals changes of both the service table and the assignments
		Read:    m.readIngressTraffic, Counted: func() { wakeup.Send(m.reportNow) },
		Every: func() time.Duration { return m.membership().Pace.Heartbeat() / 2 },
	}
}

// newFailingAppWatch returns the watch that detects apps whose requests mostly fail.
func (m *meshMember) newFailingAppWatch() *errorrate.Monitor {
	return &errorrate.Monitor{
		Routed: func() bool {
			order := m.assignments.Current().Ingress
			return order != nil && len(order.Routes) > 0
		},
		Changed: make(chan struct{}, 1), Read: m.readIngressTraffic, Found: func() { wakeup.Send(m.reportNow) },
		WithoutCopy: m.ingress.AppsWithoutCopy,
		Record: func(d eventlog.Draft) events.Event {
			d.Revision = m.assignments.Current().Index
			return m.events.record(d)
		},
	}
}
