// Each site gets an app with a volume, on a host with that value of the label site. The app stays
// while its host is off.
//
//	ganglion apply --live examples/live-sites
//	ganglion plan --live examples/live-sites --lose h2
package main

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

func main() { intent.Live(declare) }

func declare(m *intent.Mesh, now intent.View) {
	declared := map[string]bool{}
	for _, host := range slices.Concat(now.Hosts(), now.LostHosts()) { // a lost host keeps its labels
		site := host.Label("site")
		if site == "" || declared[site] {
			continue
		}
		declared[site] = true
		m.App(intent.App{
			Name:    "till-" + site,
			Place:   intent.Place{Require: []string{"site == '" + site + "'"}},
			Run:     intent.Run{Command: []string{"sh", "-c", `exec python3 -m http.server -d "$STATE_DIR" "$PORT_HTTP"`}},
			Ports:   map[string]intent.Port{"http": {}},
			Volumes: map[string]intent.Volume{"data": {}},
		})
	}
}
