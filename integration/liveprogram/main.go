//go:build linux

// Command liveprogram is a live program for tests. It declares a worker for each host. The apps
// that a test declares beside it switch other behaviours on.
package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/intent"
)

func sleeper(name string, count int) intent.App {
	return intent.App{Name: name, Count: &count, Run: intent.Run{Command: []string{"sleep", "1000"}}, Update: intent.Update{HealthyFor: intent.Millisecond}}
}

func main() {
	intent.Live(func(m *intent.Mesh, now intent.View) {
		m.Limits(intent.LiveLimits{LowerAfter: 20 * intent.Second})
		worker := sleeper("worker", len(now.Hosts()))
		for _, a := range now.Apps() {
			switch a.Name {
			case "never-rest":
				worker.Count = new(now.App("worker").Wanted()%2 + 1)
			case "with-db":
				db := sleeper("db", 1)
				db.Volumes = map[string]intent.Volume{"data": {}}
				m.App(db)
			case "with-gpu":
				m.App(sleeper("gpu", int(a.Metric("gpus").Sum())))
			case "unguarded":
				worker.Count = new(1 + int(now.App("worker").CPU().Sum()))
			case "unpinned":
				worker.Run.Artifact = "./later"
			default:
				misbehave(a.Name)
			}
		}
		m.App(worker)
	})
}

func misbehave(how string) {
	switch how {
	case "hang":
		for n := 0; ; n++ {
			_ = fmt.Sprint(n)
		}
	case "fork":
		_, _ = syscall.ForkExec("/bin/true", nil, nil)
	case "flood":
		for range 1 << 10 {
			fmt.Print(strings.Repeat("x", 1<<20))
		}
	case "garbage":
		fmt.Print("\x1b[2Jgarbage")
	case "many":
		fmt.Print(`{"apps":[`, strings.Repeat(`{"name":"a"},`, 99_999), `{"name":"a"}]}`)
		os.Exit(0)
	case "thousands":
		fmt.Print(`{"apps":[`, strings.Repeat(`{"name":"a"},`, 1999), `{"name":"a"}]}`)
		os.Exit(0)
	case "panic":
		panic("a bug")
	}
}
