package events_test

import (
	"fmt"
	"log"

	"github.com/ganglion-mesh/ganglion/events"
)

// Read a message that a NATS subscriber has received.
func ExampleParse() {
	event, err := events.Parse([]byte(`{
		"specversion": "1.0", "id": "01JGZ8Q4V6N3T5R7W9Y2B4D6F8", "source": "/hosts/h1", "type": "dev.ganglion.rollout.done",
		"subject": "rollout/web", "time": "2027-01-06T12:00:00Z", "datacontenttype": "application/json",
		"data": {"version": "3f2a9c1e", "took_ms": 4200}
	}`))
	if err != nil {
		log.Fatal(err)
	}
	payload, err := event.Payload()
	if err != nil {
		log.Fatal(err)
	}
	if done, ok := payload.(*events.RolloutDone); ok {
		fmt.Println(event.Host(), event.Kind(), event.Subject, done.Version)
	}
	// Output: h1 rollout.done rollout/web 3f2a9c1e
}
