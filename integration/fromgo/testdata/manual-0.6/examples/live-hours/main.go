// An app with a volume runs from 8:00 to 18:00 in Berlin, Monday to Friday. Its data stays overnight.
//
//	ganglion apply --live examples/live-hours
//	ganglion plan --live examples/live-hours --at 22:00
package main

import (
	"time"
	_ "time/tzdata" // for an executable that you build yourself: a live program can read no file

	"github.com/ganglion-mesh/ganglion/intent"
)

func main() { intent.Live(declare) }

func declare(m *intent.Mesh, now intent.View) {
	m.Limits(intent.LiveLimits{MaxRemoved: 100, LowerWithVolumes: true}) // no approval in the evening
	office, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		panic(err)
	}
	t := now.Time(time.Minute).In(office) // with time.Now() the program would not run again
	count := 0
	if t.Weekday() >= time.Monday && t.Weekday() <= time.Friday && t.Hour() >= 8 && t.Hour() < 18 {
		count = 1
	}
	m.App(intent.App{
		Name:    "wiki",
		Count:   &count,
		Run:     intent.Run{Command: []string{"sh", "-c", `exec python3 -m http.server -d "$STATE_DIR" "$PORT_HTTP"`}},
		Ports:   map[string]intent.Port{"http": {}},
		Volumes: map[string]intent.Volume{"data": {}},
	})
}
