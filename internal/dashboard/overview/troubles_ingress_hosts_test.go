package overview

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

func TestNoReadyIngressIsCritical(t *testing.T) {
	const taken = `process 7 ("nginx") has port 80, which the ingress needs: stop that program`
	for other, want := range map[api.IngressReport]troubles.Level{{Ready: true}: troubles.Warning, {Why: api.IngressStarts}: troubles.Warning, {Why: "the host does not report"}: troubles.Critical} {
		o := Build(Input{Hosts: []api.Host{
			{Name: "h1", Status: hostAlive, Note: taken, Ingress: &api.IngressReport{Why: taken}},
			{Name: "h2", Status: hostAlive, Ingress: &other},
			{Name: "h3", Status: hostAlive},
		}}, time.Time{})
		if o.Level != want || want == troubles.Critical && o.Troubles[0].Why != "Host h1: "+taken+"." {
			t.Errorf("beside %+v: %s, %+v", other, o.Level, o.Troubles)
		}
	}
}

func TestRoutesWithoutAnIngressHost(t *testing.T) {
	web := topology.AppStatus{App: "web", State: topology.AppSteady, Want: 1, Ready: 1, Routes: []topology.RouteStatus{{}}}
	o := Build(Input{Hosts: []api.Host{{Name: "h1", Status: hostAlive}}, Apps: []topology.AppStatus{web}}, time.Time{})
	if o.Level != troubles.Critical || o.Headline != "No route answers: no host is to run the ingress." {
		t.Errorf("%s: %s", o.Level, o.Headline)
	}
}

func TestWhyNamesTheIngressOfARoutedApp(t *testing.T) {
	web := topology.AppStatus{App: "web", State: topology.AppSteady, Want: 1, Ready: 1, Routes: []topology.RouteStatus{{}}}
	db := topology.AppStatus{App: "db", State: topology.AppSteady, Want: 1, Ready: 1}
	in := Input{Hosts: []api.Host{{Name: "h1", Status: hostAlive, Ingress: &api.IngressReport{Why: "port 80 is taken"}}}, Apps: []topology.AppStatus{db, web}}
	for app, named := range map[string]bool{"web": true, "db": false} {
		if lines := DescribeStatus(in, app, time.Time{}); strings.Contains(strings.Join(lines, " "), "port 80 is taken") != named {
			t.Errorf("why %s: %q", app, lines)
		}
	}
}
