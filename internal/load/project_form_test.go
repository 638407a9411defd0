package load

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

// app reads "NAME IMAGE WORD…". A word is VARIABLE=VALUE or +VOLUME. The image "-" is none.
func app(text string) intent.App {
	words := strings.Fields(text)
	a := intent.App{Name: words[0], Run: intent.Run{Image: strings.TrimPrefix(words[1], "-"), Env: map[string]string{}}}
	for _, w := range words[2:] {
		if volume, ok := strings.CutPrefix(w, "+"); ok {
			a.Volumes = map[string]intent.Volume{volume: {Path: "/data"}}
		} else {
			name, value, _ := strings.Cut(w, "=")
			a.Run.Env[name] = value
		}
	}
	return a
}

func TestProjectGetsAnAppOnlyByItsSetOrByAFlag(t *testing.T) {
	const db = "db postgres:17 WHO=shop +data"
	for _, c := range []struct {
		name, set, deployed, declared string
		choice                        Form
		oldVoter                      bool
		want                          string // the form and the adopted apps, or a part of the error
	}{
		{name: "a similar app", deployed: "web site A=1 B=1", declared: "web site A=1 B=2", want: "current"},
		{name: "data of another program", deployed: "db mariadb WHO=shop +data", declared: db, want: "current"},
		{name: "an app without an image", deployed: "db - +data", declared: db, want: "current"},
		{name: "an equal app of another set", set: "prod", deployed: db, declared: db, want: "current"},
		{name: "an app without an image in the set", set: "shop", deployed: "db -", declared: db, want: "current"},

		{name: "an equal app", deployed: "web site A=1", declared: "web site A=1", want: "add --earlier"},
		{name: "data of the same program", deployed: "db reg:5000/library/postgres:16@sha256:0 WHO=wiki +data", declared: db, want: "add --new"},

		{name: "by its set", set: "shop", deployed: "db mariadb", declared: db, want: "earlier"},
		{name: "by its set, converted", set: "shop", deployed: db, declared: db, choice: FormConvert, want: "current"},
		{name: "by its set, and new", set: "shop", deployed: db, declared: db, choice: FormNew, want: "--project-name"},
		{name: "--earlier", deployed: db, declared: db, choice: FormEarlier, want: "earlier db"},
		{name: "--convert", deployed: db, declared: db, choice: FormConvert, want: "current db"},
		{name: "--new", deployed: db, declared: db, choice: FormNew, want: "current"},

		{name: "an old voter", deployed: "web site", declared: db, oldVoter: true, want: "earlier"},
		{name: "an old voter, and a namesake", deployed: db, declared: db, oldVoter: true, want: "first upgrade"},
		{name: "an old voter, and --earlier", deployed: db, declared: db, oldVoter: true, choice: FormEarlier, want: "earlier db"},
	} {
		mesh := &DeployedState{}
		mesh.AddApp(c.set, app(c.deployed))
		p, err := findNamesakes("shop", []intent.App{app(c.declared)}, mesh).chooseForm("shop", c.choice, c.oldVoter)
		got := []string{"current"}
		if p.legacy {
			got[0] = "earlier"
		}
		if err != nil && (!strings.ContainsAny(c.want, "- ") || !strings.Contains(err.Error(), c.want)) ||
			err == nil && strings.Join(append(got, p.adopted...), " ") != c.want {
			t.Errorf("%s: %+v, %v; want %s", c.name, p, err, c.want)
		}
	}
}
