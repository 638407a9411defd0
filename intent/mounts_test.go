package intent

import (
	"strings"
	"testing"
)

func TestMountsAreValidated(t *testing.T) {
	music := Mount{Host: "/srv/music/"}
	for want, mounts := range map[string]map[string]Mount{
		"":                       {"/TV Shows/": music, "/data/inner": music, "/host": {Host: "/", ReadOnly: true}},
		"name the path":          {"/music": {}},
		"needs a file block":     {"/music": {Host: "./music"}},
		"not an absolute path":   {"music": music},
		"placeholders":           {"/music": {Host: "/srv/${copy}"}},
		"control character":      {"/music": {Host: "/srv/a\nb"}},
		"take the place of /":    {"/": music},
		"/proc of its own":       {"/proc": {Host: "/proc"}},
		"sees /dev and /sys":     {"/sys/fs": {Host: "/sys/fs"}},
		"has the same path":      {"/data/": music},
		"another mount has the ": {"/music": music, "/music/": {Host: "/srv/other"}},
	} {
		app := App{Name: "player", Run: Run{Command: []string{"play"}}, Volumes: map[string]Volume{"data": {Path: "/data"}}, Mounts: mounts}
		err := Intents{Apps: []App{app}}.Validate()
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %q", mounts, err, want)
		}
		if got := app.WithDefaults().Mounts["/TV Shows"].Host; want == "" && got != "/srv/music" {
			t.Errorf("the paths are not cleaned: %q", got)
		}
	}
}
