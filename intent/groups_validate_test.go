package intent

import (
	"fmt"
	"strings"
	"testing"
)

func TestGroupsAreValidated(t *testing.T) {
	set := func(a *App, name string, v Volume) { a.Volumes[name] = v }
	plain := func(a *App, user string) { a.Run = Run{Command: []string{"/bin/true"}, User: user} }
	for want, change := range map[string]func(files, web *App){
		"": func(files, web *App) {
			files.Count, web.Once, web.Place.With = new(3), true, []string{"files"}
			set(files, "again", Volume{Path: "/again", From: "files:up", Subdir: "a/b/", ReadOnly: true})
		},
		`web.volumes.up.from: "a:b:c" is not APP or APP:VOLUME`:   func(_, web *App) { set(web, "up", Volume{Path: "/up", From: "a:b:c"}) },
		"web.volumes.up.from: a volume cannot take its files":     func(_, web *App) { set(web, "up", Volume{Path: "/up", From: "web"}) },
		`web.volumes.up.from: app "file" is not declared; did`:    func(_, web *App) { set(web, "up", Volume{Path: "/up", From: "file"}) },
		`web.volumes.up.from: app files has no volume "ups"`:      func(_, web *App) { set(web, "up", Volume{Path: "/up", From: "files:ups"}) },
		"web.volumes.up.from: app files does not share":           func(files, _ *App) { set(files, "up", Volume{Path: "/up"}) },
		`files.volumes.x.from: volume "up" of app web has no fil`: func(files, _ *App) { set(files, "x", Volume{Path: "/x", From: "web:up"}) },
		"web.volumes.up.path: a volume with from needs a path":    func(_, web *App) { set(web, "up", Volume{From: "files"}) },
		`web.volumes.up.subdir: "../b" is not a directory within`: func(_, web *App) { set(web, "up", Volume{Path: "/up", From: "files", Subdir: "a/../../b"}) },
		"files.volumes.up.subdir: subdir names":                   func(files, _ *App) { set(files, "up", Volume{Path: "/up", Shared: true, Subdir: "a"}) },
		"web.volumes.up.mirror: a volume with from has no files":  func(_, web *App) { set(web, "up", Volume{Path: "/up", From: "files", Mirror: &Mirror{}}) },
		"files.volumes.up.shared: each copy has its own":          func(files, _ *App) { files.Count = new(2); set(files, "up", Volume{Shared: true}) },
		"web.per_host: an app that shares":                        func(_, web *App) { web.PerHost = true },
		`write run.user = "www", as app files does`:               func(files, web *App) { plain(files, "www"); plain(web, "php") },
		"add run.user to app files":                               func(files, _ *App) { plain(files, "") },
		"web.place.with[0]: an app cannot name itself":            func(_, web *App) { web.Place.With = []string{"web"} },
		"files.place.avoid[0]: app web is in the group":           func(files, _ *App) { files.Place.Avoid = []string{"web"} },
		"web.run.network: app files uses the network of its host": func(_, web *App) { web.Run.Network = "app:files" },
		"web.run.network: app files has 2 copies": func(files, web *App) {
			web.Run.Network, files.Run.Network, files.Count = "app:files", NetworkOwn, new(2)
		},
		"web.volumes.own: app files of its group has a mirror": func(files, web *App) {
			set(files, "up", Volume{Path: "/up", Shared: true, Mirror: &Mirror{}})
			set(web, "own", Volume{})
		},
		"write mirror { hosts = 2 }, as app files has": func(files, web *App) {
			set(files, "up", Volume{Path: "/up", Shared: true, Mirror: &Mirror{Hosts: 2}})
			set(web, "own", Volume{Mirror: &Mirror{}})
		},
		"web.singleton: app files of its group has on_loss": func(files, _ *App) {
			files.Singleton = true
			set(files, "up", Volume{Path: "/up", Shared: true, Mirror: &Mirror{}, OnLoss: OnLossMirror})
		},
	} {
		files := App{Name: "files", Run: Run{Image: "files:1"}, Volumes: map[string]Volume{"up": {Path: "/up", Shared: true}}}
		web := App{Name: "web", Run: Run{Image: "web:1"}, Volumes: map[string]Volume{"up": {Path: "/up", From: "files"}}}
		change(&files, &web)
		err := Intents{Apps: []App{files, web}}.Validate()
		if err == nil {
			err = CheckDependencies([]App{web}, map[string]App{"files": files, "web": web})
		}
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestChangeOfASharedVolumeIsCheckedAgainstItsUsers(t *testing.T) {
	files := App{Name: "files", Run: Run{User: "other"}, Volumes: map[string]Volume{"up": {Path: "/up", Shared: true}}}
	web := App{Name: "web", Run: Run{User: "www"}, Volumes: map[string]Volume{"up": {Path: "/up", From: "files"}}}
	if err := CheckDependencies([]App{files}, map[string]App{"files": files, "web": web}); !strings.Contains(fmt.Sprint(err),
		"app.web.volumes.up.from: apps that share files need a common user") {
		t.Errorf("got %v", err)
	}
}
