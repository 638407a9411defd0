// Workers follow a Redis queue: one for each 100 jobs that wait, at least 2 and at most 20.
//
//	ganglion apply --live examples/live-queue
//	yes 'lpush jobs 1' | head -900 | redis-cli -h redis.main.internal -a change-me >/dev/null
//	ganglion why worker
package main

import (
	"math"

	"github.com/ganglion-mesh/ganglion/intent"
)

func main() { intent.Live(declare) }

func declare(m *intent.Mesh, now intent.View) {
	env := declareQueue(m) // Redis and an exporter; the rest waits until the metric has a value
	waiting := now.App("queue").Metric("jobs_waiting").Sum()
	count := min(max(int(math.Ceil(waiting/100)), 2), 20)
	run := intent.Run{Artifact: "./jobs", Command: []string{"./worker"}, Env: env}
	m.App(intent.App{Name: "worker", Count: &count, Run: run})
}

// declareQueue declares Redis and the exporter of its queue. It returns the environment of a client.
func declareQueue(m *intent.Mesh) map[string]string {
	const password = "change-me"
	redis := m.App(intent.App{
		Name: "redis",
		Run: intent.Run{Command: []string{
			"redis-server", "--port", "${port.redis}", "--dir", "${state.dir}", "--appendonly", "yes", "--requirepass", password,
		}},
		Ports:   map[string]intent.Port{"redis": {Service: 6379}},
		Volumes: map[string]intent.Volume{"data": {}},
		Checks:  []intent.Check{{Type: intent.CheckTCP}},
	})
	env := map[string]string{"REDIS_URL": "redis://" + redis.Addr("redis"), "REDISCLI_AUTH": password}
	m.App(intent.App{
		Name:   "queue",
		After:  []string{redis.Name()},
		Run:    intent.Run{Artifact: "./jobs", Command: []string{"./exporter"}, Env: env},
		Ports:  map[string]intent.Port{"http": {Scrape: "/metrics"}},
		Checks: []intent.Check{{Type: intent.CheckTCP}},
	})
	return env
}
