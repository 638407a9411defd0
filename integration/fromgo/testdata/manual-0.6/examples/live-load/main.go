// An app follows its own load: one copy for each 50 requests a second, at least 1 and at most 10.
//
//	ganglion apply --live examples/live-load
//	ab -t 60 -c 10 -H 'Host: web.test' http://localhost/
//	ganglion why web
package main

import (
	"math"

	"github.com/ganglion-mesh/ganglion/intent"
)

func main() { intent.Live(declare) }

func declare(m *intent.Mesh, now intent.View) {
	count := 1
	if web := now.App("web"); web.Exists() { // the first run has no app to measure
		// The ingress counts the requests, so the value is there even if no copy answers.
		count = min(max(int(math.Ceil(web.Requests().Sum()/50)), 1), 10)
	}
	m.App(intent.App{
		Name:   "web",
		Count:  &count,
		Run:    intent.Run{Command: []string{"sh", "-c", `exec python3 -m http.server -d "$STATE_DIR" "$PORT_HTTP"`}},
		Ports:  map[string]intent.Port{"http": {}},
		Routes: []intent.Route{{Name: "web.test", Port: "http", TLS: intent.TLSOff}},
	})
}
