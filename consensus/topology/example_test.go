package topology_test

import (
	"encoding/json"
	"fmt"
	"log"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Find the copies that do not run, in the output of ganglion status web --json. Client.Status returns the same type.
func ExampleAppStatus() {
	var status topology.AppStatus
	err := json.Unmarshal([]byte(`{"app": "web", "state": "degraded", "want": 2, "ready": 1, "copies": [
		{"id": "web/0", "host": "h1", "state": "running", "ready": true},
		{"id": "web/1", "host": "h2", "state": "lost"}
	]}`), &status)
	if err != nil {
		log.Fatal(err)
	}
	for _, c := range status.Copies {
		if c.State != topology.CopyRunning {
			fmt.Println(c.ID, "on", c.Host, "is", c.State)
		}
	}
	// Output: web/1 on h2 is lost
}
