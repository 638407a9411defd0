// Command tide declares an app that changes each minute while the shop has requests.
package main

import (
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

func main() {
	intent.Live(func(m *intent.Mesh, now intent.View) {
		m.Limits(intent.LiveLimits{Changes: 60})
		env := map[string]string{}
		if requests := now.App("web").Requests(); requests.Known() && requests.Sum() > 0 {
			env["MINUTE"] = now.Time(time.Minute).Format(time.DateTime)
		}
		m.App(intent.App{Name: "tide", Run: intent.Run{Command: []string{"sleep", "infinity"}, Env: env}, Update: intent.Update{HealthyFor: intent.Second}})
	})
}
