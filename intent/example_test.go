package intent_test

import (
	"errors"
	"fmt"
	"log"

	"github.com/ganglion-mesh/ganglion/intent"
)

// The program prints its declarations as JSON, which ganglion apply reads.
func ExampleMain() {
	intent.Main(func(m *intent.Mesh) {
		db := m.App(intent.App{
			Name:  "db",
			Run:   intent.Run{Command: []string{"/usr/bin/redis-server", "--port", "${port.main}"}},
			Ports: map[string]intent.Port{"main": {}},
		})
		m.App(intent.App{
			Name:  "web",
			Count: new(2),
			Run:   intent.Run{Command: []string{"/usr/bin/web"}, Env: map[string]string{"DB": db.Addr("main")}},
		})
	})
}

// Test the function of a live program against a view that is built by hand.
func ExampleEval() {
	declare := func(m *intent.Mesh, now intent.View) {
		waiting := now.App("queue").Metric("jobs_waiting").Max()
		m.App(intent.App{Name: "worker", Count: new(1 + int(waiting)/100), Run: intent.Run{Command: []string{"/usr/bin/worker"}}})
	}
	out, err := intent.Eval(declare, intent.ViewData{Apps: map[string]intent.AppData{
		"queue": {Wanted: 1, Ready: 1, Metrics: map[string][]intent.Sample{"jobs_waiting": {{Value: 912}}}},
	}})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(*out.Apps[0].Count, "workers")
	// Output: 10 workers
}

func ExampleIntents_Validate() {
	in := intent.Intents{Apps: []intent.App{{Name: "web", Count: new(-1), Run: intent.Run{Command: []string{"/usr/bin/web"}}}}}
	if invalid, ok := errors.AsType[*intent.ValidationError](in.Normalize().Validate()); ok {
		fmt.Println(invalid.Problems[0].Path)
	}
	// Output: app.web.count
}
