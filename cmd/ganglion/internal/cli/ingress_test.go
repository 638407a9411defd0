package cli

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestCommandsShowIngressRoutes(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 0, "No app has a route", "", "routes")
		web := virtual.App("web", 1)
		m.Apply(web)
		web.Ports, web.Routes = map[string]intent.Port{"http": {}}, []intent.Route{{Name: "shop.example.com", Path: "/cart", TLS: intent.TLSOff}}
		expect(t, m, 2, `"shop.example.com"`, declared(t, web, "1"), "plan -")
		expect(t, m, 0, "web answers at http://shop.example.com/cart\n", declared(t, web, "1"), "apply -")
		expect(t, m, 0, "Route: http://shop.example.com/cart to port http\n", "", "status web")
		expect(t, m, 0, `route "shop.example.com" {`, "", "show web")
		other := web
		other.Name = "other"
		expect(t, m, 1, "apps other and web both have the route shop.example.com/cart", declared(t, other, "1"), "apply -")

		expect(t, m, 0, `the mesh has no host "h9"`, `{"ingress": {"hosts": ["h9"], "http_port": 8080}}`, "apply -")
		expect(t, m, 0, "web does not answer at http://shop.example.com:8080/cart yet", declared(t, web, "1"), "apply -")
		expect(t, m, 0, `"url": "http://shop.example.com:8080/cart"`, "", "routes -o json")
		expect(t, m, 0, "http_port = 8080", "", "show ingress/default")
		expect(t, m, 0, "ingress/default: deleted", "", "delete ingress/default --yes")
		expect(t, m, 0, "http://shop.example.com/cart  web", "", "routes")
	})
}
