// Package infra holds the autoscaling function that the leader runs during the demo.
package infra

import "github.com/ganglion-mesh/ganglion/intent"

// Declare scales the "worker" app to one copy per 100 waiting jobs, with a minimum of one. It reads the number of jobs from
// a metric of the "queue" app.
func Declare(m *intent.Mesh, view intent.View) {
	waiting := view.App("queue").Metric("jobs_waiting").Sum()
	m.App(intent.App{
		Name: "worker", Count: new(max(int(waiting/100), 1)),
		Run:    intent.Run{Command: []string{"sleep", "3600"}},
		Update: intent.Update{HealthyFor: intent.Second},
	})
}
