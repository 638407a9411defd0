package main

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/intent"
)

func main() {
	intent.Main(func(m *intent.Mesh) {
		for _, zone := range []string{"a", "b"} {
			m.App(intent.App{
				Name:      "cache-" + zone,
				Count:     new(2),
				Run:       intent.Run{Command: []string{"/usr/bin/memcached", "-p", "${port.main}"}},
				Ports:     map[string]intent.Port{"main": {}},
				Resources: intent.Resources{Memory: 256 * intent.MiB},
				Place:     intent.Place{Require: []string{fmt.Sprintf("zone == '%s'", zone)}},
				Checks:    []intent.Check{{Type: intent.CheckTCP, Every: 2 * intent.Second}},
			})
		}
	})
}
