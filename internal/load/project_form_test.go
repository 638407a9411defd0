package load

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

// meshOf reads apps of the form "SET/NAME WORD…", separated by commas. The words are: data for a volume, program for an app
// without an image, and service=NAME for the app of a service in the present form.
func meshOf(text string) *DeployedState {
	mesh := &DeployedState{}
	for line := range strings.SplitSeq(text, ",") {
		words := strings.Fields(line)
		set, name, _ := strings.Cut(words[0], "/")
		a := intent.App{Name: name, Run: intent.Run{Image: "other"}}
		for _, w := range words[1:] {
			switch w {
			case "data":
				a.Volumes = map[string]intent.Volume{"data": {Path: "/data"}}
			case "program":
				a.Run = intent.Run{Command: []string{"/bin/" + name}}
			default:
				a.Service, a.Run.Network = strings.TrimPrefix(w, "service="), intent.NetworkOwn
			}
		}
		mesh.AddApp(set, a)
	}
	return mesh
}

// readShop converts the project shop for a mesh, and returns the names of its apps or the error.
func readShop(t *testing.T, l Loader, deployed string) string {
	l.Stdin = strings.NewReader(`name: shop
services:
  db: {image: postgres, volumes: ["data:/data"]}
  web: {image: site}
  tool: {image: site, profiles: [admin]}
volumes: {data: {}}`)
	l.Note = func(string) {}
	l.LookupEnv = func(string) (string, bool) { return "", false }
	l.Mesh = func(context.Context) (*DeployedState, error) { return meshOf(deployed), nil }
	in, _, err := l.Read(t.Context(), "-")
	if err != nil {
		return err.Error()
	}
	var names []string
	for _, a := range in.Apps {
		names = append(names, a.Name)
	}
	return fmt.Sprint(names)
}

func TestProjectGetsAnAppOnlyByItsSetOrByAFlag(t *testing.T) {
	const (
		beside  = "[shop-db shop-web]"
		unowned = "have volumes, the names of its services, and no set"
		owned   = "have the form of release 0.2"
		nothing = "leave out --convert"
	)
	for _, c := range []struct {
		name, deployed, profile string
		plain, converted        string // the apps, or a part of the error. Default of converted: plain
	}{
		{name: "an app without data", deployed: "/web", plain: beside, converted: "[shop-db web]"},
		{name: "an app with data", deployed: "/db data, /web", plain: unowned + ": db.", converted: "[db web]"},
		{name: "an app without an image", deployed: "/db data program", plain: beside, converted: nothing},
		{name: "an app of another set", deployed: "prod/db data", plain: beside, converted: nothing},
		{name: "an app of the set", deployed: "shop/web", plain: owned, converted: "[shop-db web]"},
		{name: "an app of the set, and one of none", deployed: "shop/web, /db data", plain: owned, converted: "[shop-db web]"},
		{name: "a converted project", deployed: "shop/db data service=db, shop/web service=web", plain: "[db web]"},
		{name: "a project beside an app", deployed: "shop/shop-db data service=db, /db data", plain: beside},
		{name: "a new service beside an app", deployed: "shop/shop-web service=web, /db data", plain: beside},
		{name: "a profile that is off", deployed: "shop/db service=db, shop/web service=web, /tool data", plain: "[db web]"},
		{
			name: "a profile that was off", deployed: "shop/db service=db, shop/web service=web, /tool data", profile: "admin",
			plain: unowned + ": tool.", converted: "[db web tool]",
		},
		{
			name: "a profile that was off, in the set", deployed: "shop/db service=db, shop/web service=web, shop/tool", profile: "admin",
			plain: owned, converted: "[db web tool]",
		},
	} {
		for convert, want := range map[bool]string{false: c.plain, true: cmp.Or(c.converted, c.plain)} {
			l := Loader{Project: ProjectOptions{Convert: convert, Profiles: strings.Fields(c.profile)}}
			if got := readShop(t, l, c.deployed); !strings.Contains(got, want) {
				t.Errorf("%s, convert %v: got %s, want %s", c.name, convert, got, want)
			}
		}
	}
}

func TestRefusalOfAProjectOfRelease02NamesTheCommandWithItsFlags(t *testing.T) {
	l := Loader{Set: "prod", Project: ProjectOptions{Explicit: true, Profiles: []string{"admin"}, Accept: []string{"ipc", "gpus"}}}
	const want = ": ganglion apply --convert --set prod --profile admin --accept ipc,gpus -f -"
	if got := readShop(t, l, "prod/db data"); !strings.HasSuffix(got, want) {
		t.Errorf("got %s, want at the end %s", got, want)
	}
}
