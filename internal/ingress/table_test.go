package ingress

import (
	"errors"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

func TestProxyTableIsBuiltFromRoutesAndBackends(t *testing.T) {
	addr := netip.MustParseAddrPort("10.0.0.1:20000")
	served := []names.Port{{ServicePort: topology.ServicePort{Name: "http"}, Backends: []names.Backend{{Addr: addr, Version: "v1"}}}}
	route := func(app, name, tls string) state.AppRoute {
		return state.AppRoute{App: app, Route: intent.Route{Name: name, Path: "/", Port: "http", TLS: tls}}
	}
	got := buildTable(&state.IngressOrder{
		Spec: intent.Ingress{HTTPPort: 81, HTTPSPort: 444, TrustedProxies: []string{"10.0.0.2"}}, Thumbprint: "print",
		Routes: []state.AppRoute{
			route("web", "a.example.com", intent.TLSAuto), route("web", "b.test", intent.TLSOff),
			route("slow", "c.test", intent.TLSMesh), route("new", "d.test", "own"),
		},
	}, names.View{Services: []names.Service{{App: "slow", Ports: served, Unready: true}, {App: "web", Ports: served}}})
	want := proxy.Table{
		HTTPPort: 81, HTTPSPort: 444, Trusted: []netip.Prefix{netip.MustParsePrefix("10.0.0.2/32")}, Thumbprint: "print",
		Spares: map[string][]proxy.Backend{}, Doubted: map[string][]proxy.Backend{}, Lost: map[string][]proxy.Backend{},
		Routes: []proxy.Route{
			{Name: "a.example.com", Path: "/", App: "web", Port: "http", ACME: true}, {Name: "b.test", Path: "/", App: "web", Port: "http", Plain: true},
			{Name: "c.test", Path: "/", App: "slow", Port: "http"}, {Name: "d.test", Path: "/", App: "new", Port: "http"},
		},
		Backends: map[string][]proxy.Backend{"web:http": {{Addr: addr, Version: "v1"}}},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestACertificateStaysUntilTheNextHasArrived(t *testing.T) {
	order := &state.IngressOrder{Certificates: map[string]state.SecretRef{
		"renewed": {Name: "arrived"}, "awaited": {Name: "missing"}, "lost": {Name: "lost"}, "first": {Name: "missing"},
	}}
	old := []byte("old")
	got := assignedCertificates(order, certificates{"renewed": old, "awaited": old, "lost": old, "gone": old}, func(name string, _ int) ([]byte, error) {
		return map[string][]byte{"arrived": []byte("new")}[name], map[string]error{"lost": errors.New("lost")}[name]
	})
	if want := (certificates{"renewed": []byte("new"), "awaited": old, "lost": old}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestPortConflictWithAnApp(t *testing.T) {
	static := func(p intent.Port, stopped bool) []state.Assignment {
		return []state.Assignment{{Placement: state.Placement{App: "front", Stopped: stopped}, Spec: intent.App{Ports: map[string]intent.Port{"p": p}}}}
	}
	published := names.View{
		Services: []names.Service{{App: "box", Ports: []names.Port{{ServicePort: topology.ServicePort{Publish: netip.MustParseAddrPort("0.0.0.0:80")}}}}},
	}
	for name, c := range map[string]struct {
		assigned []state.Assignment
		view     names.View
		want     string
	}{
		"static":     {assigned: static(intent.Port{Static: 443}, false), want: "an app has port 443"},
		"published":  {view: published, want: "an app has port 80"},
		"stopped":    {assigned: static(intent.Port{Static: 443}, true)},
		"UDP":        {assigned: static(intent.Port{Static: 443, Protocol: intent.ProtocolUDP}, false)},
		"other port": {assigned: static(intent.Port{Static: 8080}, false)},
	} {
		if got, _, _ := strings.Cut(portConflict(ports{80, 443}, c.assigned, c.view), ","); got != c.want {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestBetterOfTwoIngressProcessesIsChosenByVersionAndPorts(t *testing.T) {
	at := ports{80, 443}
	worst := []processStatus{
		{busy: true, version: "new", ports: at}, {busy: true, version: "new"}, {}, {busy: true, version: "old"}, {busy: true, version: "old", ports: at},
	}
	for i, better := range worst {
		for _, worse := range worst[i+1:] {
			if chooseProcessForVersion("new", [2]processStatus{better, worse}) != 0 || chooseProcessForVersion("new", [2]processStatus{worse, better}) != 1 {
				t.Errorf("%+v is chosen before %+v", worse, better)
			}
		}
	}
}

func FuzzListenerIn(f *testing.F) {
	const table = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 111 1
   1: 0100007F:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 222 1
   2: 0100007F:01BB 0100007F:9000 01 00000000:00000000 00:00000000 00000000     0        0 333 1
`
	for port, want := range map[int]string{22: "111", 80: "222", 443: "", 81: ""} {
		if got := listenerInode(strings.NewReader(table), port); got != want {
			f.Errorf("port %d has the inode %q", port, got)
		}
		f.Add(table, port)
	}
	f.Fuzz(func(t *testing.T, table string, port int) {
		if got := listenerInode(strings.NewReader(table), port); !strings.Contains(table, got) {
			t.Errorf("got %q", got)
		}
	})
}
