package state_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func appWithRoutes(name string, routes ...intent.Route) intent.App {
	return intent.App{Name: name, Run: intent.Run{Command: []string{"/web"}}, Ports: map[string]intent.Port{"http": {}}, Routes: routes}
}

func putIngress(in *intent.Ingress, apps ...intent.App) Command {
	return Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: apps, Ingress: in}.Normalize(), Set: "edge"}}
}

func TestRoutesThatCannotWorkAreRefused(t *testing.T) {
	w := newWorld(t)
	site := intent.Route{Name: "a.example.com"}
	w.Must(putIngress(nil, appWithRoutes("web", site)))
	for want, r := range map[string]intent.Route{
		"apps api and web both have the route a.example.com;": {Name: "A.example.com.", Path: "/"},
		"a name has one certificate":                          {Name: site.Name, Path: "/api", TLS: intent.TLSOff},
		"add a zone of the name":                              {Name: "b.example.com", TLS: intent.TLSMesh},
		"certifies a private name":                            {Name: "b.internal", TLS: intent.TLSAuto},
		"dns_hook":                                            {Name: "*.example.com"},
	} {
		w.refuseWith(RejectConflict, putIngress(nil, appWithRoutes("api", r)), want)
	}
	w.refuseWith(RejectUnknown, putIngress(nil, appWithRoutes("api", intent.Route{Name: "b.example.com", TLS: "pem"})), "ganglion secret set pem")
	hook := &intent.DNSHook{Command: []string{"/hook"}, Secrets: map[string]string{"TOKEN": "dns"}}
	w.refuseWith(RejectUnknown, putIngress(&intent.Ingress{DNSHook: hook}), "ganglion secret set dns")

	w.Must(putIngress(nil, appWithRoutes("web"), appWithRoutes("api", site))) // one apply moves a route
	w.Must(putIngress(&intent.Ingress{Zones: []string{"home.arpa"}}, appWithRoutes("wiki", intent.Route{Name: "wiki.home.arpa"})))
	w.refuseWith(RejectConflict, Command{DeleteIngress: &DeleteIngress{}}, "route wiki.home.arpa of app wiki")

	var many []intent.App
	for i := range MaxRoutes {
		many = append(many, appWithRoutes(fmt.Sprint("a", i/intent.MaxRoutes)))
		many = slices.CompactFunc(many, func(a, b intent.App) bool { return a.Name == b.Name })
		last := &many[len(many)-1]
		last.Routes = append(last.Routes, intent.Route{Name: fmt.Sprintf("n%d.example.com", i)})
	}
	w.refuseWith(RejectLimit, putIngress(nil, many...), "the limit is 2048")
}

func TestIngressAndAppsShareNoPort(t *testing.T) {
	w := newWorld(t)
	proxy, web := appWithRoutes("proxy"), appWithRoutes("web", intent.Route{Name: "a.example.com"})
	proxy.Ports["http"] = intent.Port{Static: 80}
	w.Must(putIngress(nil, proxy))
	w.refuseWith(RejectConflict, putIngress(nil, web), "app proxy of set \"edge\" has the static port 80")
	w.Must(putIngress(&intent.Ingress{HTTPPort: 8080}, web))
	w.refuseWith(RejectConflict, Command{DeleteIngress: &DeleteIngress{}}, "the ingress needs the ports 80 and 443")
	w.Must(putIngress(&intent.Ingress{Hosts: []string{"h2"}}))
	proxy.Run, proxy.Ports = intent.Run{Image: "proxy", Network: intent.NetworkOwn}, map[string]intent.Port{"http": {Static: 80, Publish: "440", Count: 4}}
	w.refuseWith(RejectConflict, putIngress(nil, proxy), "publishes its port http")
	if ports := w.State.PublishedPorts(); !ports[80] || !ports[443] {
		t.Errorf("copies may get the ports of the ingress: %v", ports)
	}
}

func TestIngressHostsGetTheRoutes(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	w.Enrol("h2")
	expect := func(c Command, h1, h2 int) {
		t.Helper()
		before := w.State
		w.Must(c)
		var saved bytes.Buffer
		if err := w.State.Write(&saved); err != nil {
			t.Fatal(err)
		}
		read, err := Read(&saved)
		if err != nil {
			t.Fatal(err)
		}
		count := func(s *State, host string) int {
			if order := s.AssignmentsOf(host).Ingress; order != nil {
				return len(order.Routes)
			}
			return 0
		}
		for host, want := range map[string]int{"h1": h1, "h2": h2} {
			if count(w.State, host) != want || count(read, host) != want {
				t.Errorf("%s has %d routes, and %d after a snapshot; want %d", host, count(w.State, host), count(read, host), want)
			}
			if count(before, host) != want && before.AssignmentsOf(host).Index == w.State.AssignmentsOf(host).Index {
				t.Errorf("%s is not notified", host)
			}
		}
	}
	expect(putIngress(&intent.Ingress{}), 0, 0)
	expect(putIngress(nil, appWithRoutes("web", intent.Route{Name: "a.example.com"}, intent.Route{Name: "b.example.com"})), 2, 2)
	expect(putIngress(&intent.Ingress{Hosts: []string{"h2"}, HTTPSPort: 8443}), 0, 2)
	if web, _ := w.State.App("web"); RouteStatuses(w.State, web.Spec)[0].URL != "https://a.example.com:8443" {
		t.Errorf("routes: %+v", RouteStatuses(w.State, web.Spec))
	}
	backup := w.State.ToRestoreCommand()
	expect(Command{DeleteIngress: &DeleteIngress{}}, 2, 2)
	expect(Command{DeleteApp: &DeleteApp{Name: "web"}}, 0, 0)
	expect(Command{Restore: &backup}, 0, 2)
	prune := PutIntents{Set: "edge", Prune: true}
	if got := Changes(w.State, prune); len(got) != 2 || got[1].Kind != intent.ChangeIngress || got[1].Op != intent.OpRemove {
		t.Errorf("changes: %+v", got)
	}
	expect(Command{PutIntents: &prune}, 0, 0)
	w.Refuse(RejectUnknown, Command{DeleteIngress: &DeleteIngress{}})
}
