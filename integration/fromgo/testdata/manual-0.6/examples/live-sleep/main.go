// An app sleeps at zero copies after five minutes without a request. The next request wakes it, and
// waits in the ingress until the copy is ready.
//
//	ganglion apply --live examples/live-sleep
//	curl -H 'Host: docs.test' http://localhost/
package main

import "github.com/ganglion-mesh/ganglion/intent"

func main() { intent.Live(declare) }

func declare(m *intent.Mesh, now intent.View) {
	m.Limits(intent.LiveLimits{MaxRemoved: 100}) // the last copy ends without an approval
	count := 0
	if docs := now.App("docs"); docs.Exists() && docs.Requests().Sum() > 0 {
		count = 1
	}
	m.App(intent.App{
		Name:   "docs",
		Count:  &count,
		Run:    intent.Run{Command: []string{"sh", "-c", `exec python3 -m http.server -d "$STATE_DIR" "$PORT_HTTP"`}},
		Ports:  map[string]intent.Port{"http": {}},
		Routes: []intent.Route{{Name: "docs.test", Port: "http", TLS: intent.TLSOff}},
		Checks: []intent.Check{{Type: intent.CheckTCP}},
	})
}
