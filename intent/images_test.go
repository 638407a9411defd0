package intent

import (
	"strings"
	"testing"
)

var someDigest = "sha256:" + strings.Repeat("ab", 32)

func TestImageFieldsAreValidated(t *testing.T) {
	for want, run := range map[string]Run{
		"": {
			Image: "registry.example.org:5000/shop/web:1.2@" + someDigest, Args: []string{"-v"}, User: "999:users",
			Capabilities: []string{"cap_net_admin"}, Devices: []string{"/dev/ttyUSB1:/dev/ttyUSB0"}, PID: PIDHost,
		},
		"keep one of image and artifact":   {Image: "web", Artifact: "./web"},
		"write a name in lower case":       {Image: "Postgres:17"},
		"64 hex digits":                    {Image: "sha256:12"},
		`did you mean "NET_ADMIN"`:         {Image: "web", Capabilities: []string{"NET_ADMN"}},
		"is not a device":                  {Image: "web", Devices: []string{"/dev/../etc/shadow"}},
		"is not USER or USER:GROUP":        {Image: "web", User: "a:"},
		"not an absolute path in the":      {Image: "web", Dir: "data"},
		"has a /run of its own":            {Image: "web", RuntimeDir: "web"},
		"want own or host":                 {Image: "web", PID: "private"},
		"apply sets it":                    {Image: "web", Layers: map[string][]string{"amd64": {"../x"}}},
		"run.args[0]":                      {Image: "web", Args: []string{"${port.http}"}},
		"run.args is for an app with":      {Command: []string{"true"}, Args: []string{"x"}},
		"run.privileged is for an app wit": {Command: []string{"true"}, Privileged: true},
	} {
		err := Intents{Apps: []App{{Name: "web", Run: run}}}.Validate()
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", run, err, want)
		}
	}
}

// The Go form prints its intents with their defaults, and must leave the stop signal to the image.
func TestStopSignalDefaultsToThatOfTheImage(t *testing.T) {
	a := App{Name: "db", Run: Run{Image: "postgres:17"}}
	if got := a.WithDefaults().Stop.Signal; got != "" {
		t.Errorf("an unresolved image stops by %q", got)
	}
	if len(Intents{Apps: []App{a}}.LocalArtifacts()) != 1 {
		t.Error("the mesh would take an unresolved image")
	}
	a.Run.Digest, a.Run.Layers = someDigest, map[string][]string{"amd64": {someDigest}}
	if got := a.withoutDefaults(); got.Stop.Signal != "SIGTERM" || got.Run.Layers != nil || got.Run.Digest == "" {
		t.Errorf("shown as %+v: the next apply would take the image's signal", got)
	}
}
