package main

import "github.com/ganglion-mesh/ganglion/intent"

func main() { intent.Live(declare) }

func declare(m *intent.Mesh, now intent.View) {
	waiting := now.App("queue").Metric("jobs_waiting").Sum()
	m.App(intent.App{
		Name:  "worker",
		Count: new(min(max(int(waiting/100), 2), 20)),
		Run:   intent.Run{Command: []string{"/usr/local/bin/worker"}},
	})
}
