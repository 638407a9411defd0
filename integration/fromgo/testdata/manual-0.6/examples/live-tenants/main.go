// Each tenant gets a site with a volume. The tenants are the words in the first line of
// /etc/tenants, on any host whose agent has allow_run = true.
//
//	echo ada bob >/etc/tenants
//	ganglion apply --live examples/live-tenants
//	echo bob eve >/etc/tenants            # site-eve starts; site-ada has data, and stays until:
//	ganglion live approve live-tenants
package main

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

func main() { intent.Live(declare) }

func declare(m *intent.Mesh, now intent.View) {
	site := intent.Run{Artifact: "./site", Command: []string{"./serve"}}
	m.Pin(site) // apply pushes the package even if there is no tenant yet
	m.Sense(intent.Sense{Name: "tenants", Command: []string{"/bin/cat", "/etc/tenants"}, Every: 2 * intent.Second})

	var tenants []string
	for _, host := range now.Sense("tenants").Samples() {
		tenants = append(tenants, strings.Fields(host.Text)...)
	}
	slices.Sort(tenants)
	for _, tenant := range slices.Compact(tenants) {
		m.App(intent.App{
			Name:    "site-" + tenant,
			Run:     site,
			Ports:   map[string]intent.Port{"http": {}},
			Volumes: map[string]intent.Volume{"data": {}},
			Checks:  []intent.Check{{Type: intent.CheckHTTP}},
		})
	}
}
