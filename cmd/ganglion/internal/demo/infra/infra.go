// Package infra holds the function that the demo's live program runs.
package infra

import "github.com/ganglion-mesh/ganglion/intent"

// Declare declares a worker for each 100 jobs that wait in the app queue.
func Declare(m *intent.Mesh, now intent.View) {
	waiting := now.App("queue").Metric("jobs_waiting").Sum()
	m.App(intent.App{
		Name: "worker", Count: new(max(int(waiting/100), 1)),
		Run:    intent.Run{Command: []string{"sleep", "3600"}},
		Update: intent.Update{HealthyFor: intent.Second},
	})
}
