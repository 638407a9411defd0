// Two images, each copy with a network of its own. Every host answers at port
// 8080. Only the mesh reaches the cache.
package main

import "github.com/ganglion-mesh/ganglion/intent"

func main() {
	intent.Main(func(m *intent.Mesh) {
		m.App(intent.App{
			Name:  "site",
			Count: new(2),
			Run: intent.Run{
				Image:    "nginx:1.27",
				Network:  intent.NetworkOwn,
				ReadOnly: true,
				Tmpfs:    []intent.Tmpfs{{Path: "/run"}, {Path: "/var/cache/nginx", Size: 64 * intent.MiB}},
			},
			Ports:  map[string]intent.Port{"http": {Static: 80, Publish: "8080"}},
			Checks: []intent.Check{{Type: intent.CheckHTTP}},
		})
		m.App(intent.App{
			Name: "cache",
			Run: intent.Run{
				Image:   "redis:7",
				Network: intent.NetworkOwn,
				Sysctls: map[string]string{"net.core.somaxconn": "1024"},
			},
		})
	})
}
