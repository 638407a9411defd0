// Two apps that find each other: shop reaches cache at an address that never
// changes, and starts only after cache has been ready.
package main

import "github.com/ganglion-mesh/ganglion/intent"

func main() {
	intent.Main(func(m *intent.Mesh) {
		cache := m.App(intent.App{
			Name:   "cache",
			Run:    intent.Run{Command: []string{"memcached", "--port", "${port.main}"}},
			Ports:  map[string]intent.Port{"main": {Service: 11211}},
			Checks: []intent.Check{{Type: intent.CheckTCP}},
		})
		m.App(intent.App{
			Name:  "shop",
			Count: new(3),
			After: []string{cache.Name()},
			Run: intent.Run{
				Command: []string{"/opt/shop/bin/shop", "--listen", ":${port.http}"},
				Env:     map[string]string{"CACHE_ADDR": cache.Addr("main")},
			},
			Ports:  map[string]intent.Port{"http": {}},
			Checks: []intent.Check{{Type: intent.CheckHTTP}},
		})
	})
}
