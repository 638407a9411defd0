package image

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func set(keys ...string) map[string]struct{} {
	out := map[string]struct{}{}
	for _, k := range keys {
		out[k] = struct{}{}
	}
	return out
}

// parse reads the fields of some JSON objects, given without their braces.
func parse[T any](t *testing.T, objects ...string) (v T) {
	t.Helper()
	for _, fields := range objects {
		if err := json.Unmarshal([]byte("{"+fields+"}"), &v); err != nil {
			t.Fatal(fields, err)
		}
	}
	return v
}

const (
	port80    = `"ExposedPorts":{"80/tcp":{}}`
	allFields = port80 + `,"Volumes":{"/data":{}},"Healthcheck":{"Test":["CMD","ok"]},"User":"web:","StopSignal":"SIGQUIT"`
)

var defaults = []struct{ name, app, config, added, refusal string }{
	{name: "nothing"},
	{name: "a job", app: `"once":true`, config: allFields, added: `"run":{"user":"web"},"stop":{"signal":"SIGQUIT"}`},
	{
		name: "the app wins", config: allFields,
		app: `"run":{"user":"u"},"stop":{"signal":"SIGHUP"},"ports":{"p":{"static":1}},"checks":[{"type":"process"}],"volumes":{"v":{"path":"/data/"}}`,
	},
	{name: "a tmpfs in place of a volume", app: `"run":{"tmpfs":[{"path":"/data"}]}`, config: `"Volumes":{"/data/":{}}`},
	{name: "a signal by number", config: `"StopSignal":"2"`, added: `"stop":{"signal":"SIGINT"}`},
	{name: "a short signal", config: `"StopSignal":"winch"`, added: `"stop":{"signal":"SIGWINCH"}`},
	{name: "a real-time signal", config: `"StopSignal":"37"`, added: `"stop":{"signal":"SIGRTMIN+3"}`},
	{name: "an unknown signal", config: `"StopSignal":"SIGSTOP"`, refusal: "stop.signal: "},
	{
		name: "ports", config: `"ExposedPorts":{"53":{},"53/udp":{},"53/tcp":{},"69/UDP":{},"0":{},"65536":{},"9/sctp":{},"x":{}}`,
		added: `"ports":{"port-53":{"static":53,"protocol":"` + intent.ProtocolBoth + `"},"port-69":{"static":69,"protocol":"udp"}}`,
	},
	{name: "a free port that nobody is told", app: `"ports":{"http":{}}`, config: port80, refusal: "ports.http: the image listens on 80"},
	{name: "a free port in args", app: `"ports":{"http":{}},"run":{"args":["${port.http}"]}`, config: port80},
	{name: "a free port in CMD", app: `"ports":{"my-http":{}}`, config: port80 + `,"Cmd":["serve $PORT_MY_HTTP"]`},
	{name: "a free port and no EXPOSE", app: `"ports":{"http":{}}`},
	{
		name: "volumes", app: `"volumes":{"a-b":{"path":"/x"}}`, config: `"Volumes":{"/a/b":{},"/a/b/c":{},"/A_b/":{},"/x/y":{},"xy":{},"/ä":{}}`,
		added: `"volumes":{"a-b-2":{"path":"/A_b"},"a-b-3":{"path":"/a/b"},"xy":{"path":"/xy"},"data":{"path":"/ä"}}`,
	},
	{
		name: "a shell check", config: `"Healthcheck":{"Test":["CMD-SHELL","test ${A}"]}`,
		added: `"checks":[{"type":"exec","command":["/bin/sh","-c","test ${$}{A}"],"live":false,"every":"30s","timeout":"30s"}],"update":{"deadline":"2m"}`,
	},
	{
		name: "a slow check", config: `"Healthcheck":{"Test":["CMD","a","b"],"Interval":60000000000,"Timeout":1000000000,"StartPeriod":180000000000,"Retries":5}`,
		added: `"checks":[{"type":"exec","command":["a","b"],"live":false,"every":"1m","timeout":"1s","grace":"3m","failures":5}],"update":{"deadline":"5m"}`,
	},
	{name: "no check", config: `"Healthcheck":{"Test":["NONE"]}`},
}

func TestImageConfigFillsInAppDefaults(t *testing.T) {
	for _, c := range defaults {
		app := parse[intent.App](t, c.app)
		got, notes, err := Defaults(app, parse[Config](t, c.config))
		want := parse[intent.App](t, `"stop":{"signal":"SIGTERM"}`, c.app, c.added)
		if !failsWith(err, c.refusal) || err == nil && (!reflect.DeepEqual(got, want) || notes != nil) {
			b, _ := json.Marshal(got)
			t.Errorf("%s: %s, %q, %v", c.name, b, notes, err)
		}
		if !reflect.DeepEqual(app, parse[intent.App](t, c.app)) {
			t.Errorf("%s: the caller's app has changed", c.name)
		}
	}
	worker := intent.App{Run: intent.Run{NoExpose: true}, Update: intent.Update{Strategy: intent.StrategyBlueGreen}}
	if got, notes, err := Defaults(worker, parse[Config](t, allFields)); err != nil || len(got.Ports)+len(got.Volumes) != 0 || len(notes) != 1 {
		t.Errorf("blue-green, not exposed: %+v, %q, %v", got, notes, err)
	}
	many := Config{Volumes: set()}
	for i := range 1000 {
		many.Volumes[fmt.Sprint("/", i)] = struct{}{}
	}
	if _, _, err := Defaults(intent.App{}, many); !failsWith(err, "volumes: ") {
		t.Errorf("1000 volumes: %v", err)
	}
}

// FuzzDefaults checks that the names are valid, and that a second apply changes nothing.
func FuzzDefaults(f *testing.F) {
	for _, c := range defaults {
		f.Add("{" + c.config + "}")
	}
	f.Fuzz(func(t *testing.T, text string) {
		var c Config
		if json.Unmarshal([]byte(text), &c) != nil {
			return
		}
		app, _, err := Defaults(intent.App{}, c)
		if err != nil {
			return
		}
		for name := range app.Volumes {
			if err := syntax.CheckName(name); err != nil {
				t.Fatal(err)
			}
		}
		if again, _, err := Defaults(app, c); err != nil || !reflect.DeepEqual(again, app) {
			t.Fatalf("%+v, then %+v, %v", app, again, err)
		}
	})
}
