// Command live declares an app for each host.
package main

import "github.com/ganglion-mesh/ganglion/intent"

func main() {
	intent.Live(func(m *intent.Mesh, now intent.View) {
		for _, h := range now.Hosts() {
			m.App(intent.App{Name: "for-" + h.Name, Run: intent.Run{Command: []string{"sleep", "3600"}}, Update: intent.Update{HealthyFor: intent.Second}})
		}
	})
}
