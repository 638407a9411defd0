package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// routesTimeout is how long AwaitRoutes waits. A certificate order that succeeds takes a few seconds.
const routesTimeout = 20 * time.Second

// AwaitRoutes waits briefly until an ingress runs, and each route of the apps has a certificate or has failed to get one.
// It returns the latest status of those apps. The error says why no ingress runs.
func (c *Client) AwaitRoutes(ctx context.Context, apps []AppStatus) (_ []AppStatus, fault error) {
	c.warnOfShadowedRoutes(apps)
	apps = slices.DeleteFunc(slices.Clone(apps), func(st AppStatus) bool { return len(st.Routes) == 0 })
	if len(apps) == 0 {
		return nil, nil
	}

	ctx, cancel := context.WithTimeout(ctx, routesTimeout)
	defer cancel()
	defer c.showProgress("")

	fault = errors.New("no ingress host is up (ganglion hosts)")
	for {
		if now, err := c.Hosts(ctx); err == nil {
			fault = ingressFault(now, fault)
		}
		if fault == nil && !slices.ContainsFunc(apps, awaitsCertificate) {
			return apps, nil
		}
		if c.showProgress("waiting for the ingress and its certificates"); !sleep.For(ctx, retryPause) {
			return apps, fault
		}
		if all, err := c.Apps(ctx); err == nil {
			apps = slices.DeleteFunc(all, func(now AppStatus) bool {
				return !slices.ContainsFunc(apps, func(st AppStatus) bool { return st.App == now.App })
			})
		}
	}
}

// warnOfShadowedRoutes warns about each app whose service name is also the name of a route, because the service hides the
// route inside the mesh.
func (c *Client) warnOfShadowedRoutes(apps []AppStatus) {
	routed := map[string]bool{}
	for _, st := range apps {
		for _, r := range st.Routes {
			routed[r.Name] = true
		}
	}
	for _, st := range apps {
		if st.Service != nil && routed[st.Service.Name] {
			c.notifyf(NoticeWarning,
				"on the hosts and in copies, %s leads to the service address of %s, not to the ingress; to use the route there, give it a name that no app has",
				st.Service.Name, st.App)
		}
	}
}

// ingressFault returns nil if the ingress of some host is ready. Else it returns the reason that a host gives, or fallback
// if no host gives one.
func ingressFault(hosts []api.Host, fallback error) error {
	for _, h := range hosts {
		if h.Ingress != nil && h.Ingress.Ready {
			return nil
		} else if h.Ingress != nil && h.Ingress.Why != "" {
			fallback = fmt.Errorf("host %s: %s", h.Name, h.Ingress.Why)
		}
	}
	return fallback
}

func awaitsCertificate(st AppStatus) bool {
	return slices.ContainsFunc(st.Routes, func(r topology.RouteStatus) bool { return r.TLS != intent.TLSOff && r.Until == 0 && r.Failing == 0 })
}

// DeleteIngress takes the ingress back to its default settings.
func (c *Client) DeleteIngress(ctx context.Context) error {
	return errorOnly(sendDelete[ignoredBody](ctx, c, "/v1/ingress"))
}
