// Redis with a configuration that travels with the app. Before the first apply:
//
//	ganglion secret generate cache-password
package main

import "github.com/ganglion-mesh/ganglion/intent"

func main() {
	intent.Main(func(m *intent.Mesh) {
		m.App(intent.App{
			Name:    "cache",
			Ports:   map[string]intent.Port{"redis": {}},
			Secrets: map[string]intent.Secret{"cache-password": {}},
			Files: map[string]intent.File{
				"redis.conf": {Content: "port ${port.redis}\nrequirepass \"" + intent.SecretValue("cache-password") + "\"\n"},
			},
			Run: intent.Run{Command: []string{"redis-server", "${files.dir}/redis.conf"}},
		})
	})
}
