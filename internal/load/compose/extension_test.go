package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

// shopWith returns a project whose places for x-ganglion have these values.
func shopWith(at map[string]string) string {
	key := func(place, indent string) string {
		if at[place] == "" {
			return ""
		}
		return indent + "x-ganglion: " + at[place] + "\n"
	}
	return "name: shop\n" + key("project", "") + "services:\n" +
		"  db:\n    image: db\n    volumes: ['data:/data', 'logs:/logs']\n" + key("db", "    ") +
		"  web:\n    image: web\n    volumes:\n      - type: volume\n        source: files\n        target: /files\n" +
		key("mount", "        ") + key("web", "    ") +
		"  worker:\n    image: web\n    volumes: ['files:/files']\n" + key("worker", "    ") +
		"volumes:\n  data:\n" + key("data", "    ") + "  logs:\n" + key("logs", "    ") + "  files:\n" + key("files", "    ")
}

// protectionOf lists the mirrors and backups of apps.
func protectionOf(r Result) string {
	var list []string
	for _, a := range r.Intents.Apps {
		for _, name := range a.OwnVolumes() {
			if m := a.Volumes[name].Mirror; m != nil {
				list = append(list, fmt.Sprintf("%s:%s mirror %v", a.Service, name, m.Every))
			}
			if b := a.Volumes[name].Backup; b != nil {
				list = append(list, fmt.Sprintf("%s:%s to %s", a.Service, name, b.To))
			}
		}
	}
	return strings.Join(list, ", ")
}

type places = map[string]string

func TestComposeExtensionYieldsTheSameDeclarationsAsHCL(t *testing.T) {
	got := must(t, shopWith(places{
		"project": `{place: {require: "zone == 'a'", with: db}, update: {parallel: 2, deadline: 9m},
  backup_target: {disk: {repository: 's3:https://s3.example.com/b', password: restic, env: [AWS_ACCESS_KEY_ID=me], append_only: yes, mesh: }},
  notify: {phone: {url: 'https://ntfy.example.com/a', level: warning, body: "{\"text\":\n\"$${notify.text}\"}"}}}`,
		"db":  `{mirror: {hosts: 2}, backup: {to: disk, keep: {daily: 3}, dump: {command: "sh -c 'echo $${A} %{b}'", restore: [cat]}}}`,
		"web": `{route: {name: a.example.com, port: 80}, update: {parallel: 3, max_error_rate: 5%}, mirror: {every: 5m, hosts: 2}, place: {holders: [h2, h3]}}`,
	}), Options{})
	want, err := hcl.Parse("want.hcl", []byte(`
backup_target "shop-disk" {
  repository = "s3:https://s3.example.com/b"
  password = "restic"
  env = { AWS_ACCESS_KEY_ID = "me" }
  append_only = true
  mesh {}
}
notify "shop-phone" {
  url = "https://ntfy.example.com/a"
  level = "warning"
  body = "{\"text\":\n\"${notify.text}\"}"
}`))
	if err != nil {
		t.Fatal(err)
	}
	want.Apps = got.Intents.Apps
	if changes := intent.Diff(want, got.Intents); len(changes) > 0 {
		t.Errorf("it differs: %+v", changes)
	}
	for i, parts := range [][]string{
		{`to = "shop-disk"`, `daily = 3`, `command = ["sh", "-c", "echo $${A} %%{b}"]`, `parallel = 2`, `require = ["zone == 'a'"]`},
		{`every = "5m" hosts = 2`, `parallel = 3 deadline = "9m"`, `max_error_rate = 0.05`, `holders = ["h2", "h3"]`, `with = ["shop-db"]`, `route "a.example.com"`},
	} {
		for _, part := range parts {
			if text := printed(t, got.Intents.Apps[i]); !strings.Contains(text, part) {
				t.Errorf("no %s in %s", part, text)
			}
		}
	}
}

func TestMostSpecificMirrorAndBackupWin(t *testing.T) {
	for _, c := range []struct {
		at   places
		want string
	}{
		{places{"project": "{backup: nas}"}, "db:data to nas, web:files to nas"},
		{places{"project": "{backup: nas, mirror: }", "db": "{backup: false}", "web": "{mirror: Off}"}, "db:data mirror 0s, web:files to nas"},
		{places{"db": "{backup: nas}", "logs": "{backup: {to: disk}}"}, "db:logs to disk"},
		{places{"files": "{mirror: {every: 1h}}"}, "web:files mirror 1h"},
		{places{"mount": "{mirror: true}", "db": "{mirror: {}}"}, "db:data mirror 0s, web:files mirror 0s"},
		{places{"project": "{mirror: true}", "data": "{mirror: false}", "logs": "{mirror: false}"}, "web:files mirror 0s"},
	} {
		if got := protectionOf(must(t, shopWith(c.at), Options{Direct: true})); got != c.want {
			t.Errorf("%v: %s; want %s", c.at, got, c.want)
		}
	}
}

func TestLaterFileTurnsABackupOffAndOn(t *testing.T) {
	for _, c := range []struct{ first, second, want string }{
		{"nas", "false", ""}, {"false", "nas", "db:data to nas"}, {"nas", "{keep: {daily: 1}}", "db:data to nas"},
	} {
		over := map[string]string{"compose.override.yaml": "services: {db: {x-ganglion: {backup: " + c.second + "}}}"}
		if r, err := try(shopWith(places{"db": "{backup: " + c.first + "}"}), over, Options{Direct: true}); err != nil || protectionOf(r) != c.want {
			t.Errorf("%v: %s, %v", c, protectionOf(r), err)
		}
	}
}

func TestComposeFileThatOmitsMirrorAndBackupKeepsTheDeployedSettings(t *testing.T) {
	first := must(t, shopWith(places{"logs": "{backup: nas, mirror: {every: 5m}}", "db": "{place: {holders: h2}}"}), Options{Direct: true})
	o := Options{Direct: true, Apps: deployed("shop", first)}
	again := must(t, shopWith(nil), o)
	if changes := intent.Diff(first.Intents, again.Intents); len(changes) > 0 || !strings.Contains(fmt.Sprint(again.Notes), "keeps its backup") {
		t.Errorf("%+v, %v", changes, again.Notes)
	}
	for src, want := range map[string]string{
		strings.Replace(shopWith(nil), ", 'logs:/logs'", "", 1): "db:data mirror 5m, db:data to nas",
		shopWith(places{"db": "{backup: false}"}):               "db:logs mirror 5m",
		shopWith(places{"project": "{backup: disk}"}):           "db:logs mirror 5m, db:logs to disk, web:files to disk",
	} {
		if got := protectionOf(must(t, src, o)); got != want {
			t.Errorf("%s: %s; want %s", src, got, want)
		}
	}
}

func TestInvalidGanglionExtensionsAreRefused(t *testing.T) {
	db := func(value string) string { return shopWith(places{"db": value}) }
	target := func(value string) string { return shopWith(places{"project": "{backup_target: {nas: " + value + "}}"}) }
	renamed := func(key string) string { return strings.Replace(db("nas"), "x-ganglion", key, 1) }
	for src, want := range map[string]string{
		db("{bakup: nas}"):                    "compose.yaml:6: shop-db: x-ganglion.bakup is no key of ganglion in this place; did you mean backup?",
		db("{backup: {to: nas, shedule: x}}"): "did you mean schedule?",
		db("{notify: {}}"):                    "x-ganglion.notify is no key",
		renamed("x-ganglion-backup"):          "did you mean x-ganglion: {backup: …}?",
		renamed("backup"):                     "did you mean x-ganglion: {backup: …}?",
		renamed("x-ganglon"):                  "did you mean x-ganglion?",
		renamed("x-Ganglion"):                 "did you mean x-ganglion?",
		db("nas"):                             "must be a mapping",
		db("{mirror: 5m}"):                    "write true, false, or a mapping",
		db("{mirror: [a]}"):                   "must be a mapping",
		db("{mirror: {\n every: soon}}"):      "compose.yaml:7: x-ganglion: mirror: every:",
		db("{mirror: {hosts: 0}}"):            "at least 1",
		db("{mirror: {hosts: 9}}"):            "mirror.hosts",
		db("{backup: }"):                      "the name of a backup target is required",
		db("{backup: '${EMPTY}'}"):            "the name of a backup target is required",
		db("{place: {require: 'a =='}}"):      "x-ganglion: place:",
		db(`{backup: {to: a, dump: {command: "dump -p${DB_PASSWORD}", restore: cat}}}`): "let a shell of the container read it",
		target("{repository: /b, password: '${DB_PASSWORD}'}"):                          "ganglion secret set NAME",
		target("{repository: /b, password: a, env: {B2_KEY: '${DB_PASSWORD}'}}"):        "every operator could read",
		target("{repository: /b}"):                                                                                 "nas: password",
		shopWith(places{"worker": "{backup: nas}"}):                                                                "no volume of its own",
		shopWith(places{"db": "{backup: a}", "logs": "{backup: no}"}):                                              "covers all volumes",
		shopWith(places{"data": "{backup: a}", "logs": "{backup: b}"}):                                             "declare it once",
		shopWith(places{"mount": "{backup: a}", "files": "{backup: b}"}):                                           "declare it once",
		"services: {a: {image: a, volumes: [{type: bind, source: /srv, target: /a, x-ganglion: {mirror: true}}]}}": "is no volume of the project",
	} {
		if _, err := convert(t, src, Options{Direct: true}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v; want %q", src, err, want)
		}
	}
}

func TestBackupWarnsOfUncoveredHostDirectories(t *testing.T) {
	r := must(t, "x-ganglion: {backup: nas}\nx-gateway: 1\nservices: {a: {image: a, volumes: ['/srv/photos:/a', '/srv/fonts:/b:ro']}}", Options{Direct: true})
	if notes := fmt.Sprint(r.Notes); !strings.Contains(notes, `no backup has "/srv/photos"`) || strings.Contains(notes, "fonts") || protectionOf(r) != "" {
		t.Errorf("%s; %s", notes, protectionOf(r))
	}
}

func TestComposeExtensionDeclaresHostSettings(t *testing.T) {
	got := must(t, shopWith(places{
		"project": `{host: {"*": {allow_reboot: yes, host_paths: "/srv:ro"}, h2: {allow_reboot: false, labels: [site=lyon]}}}`,
	}), Options{})
	want := []intent.Host{
		{Name: "*", AllowReboot: new(true), HostPaths: []string{"/srv:ro"}},
		{Name: "h2", AllowReboot: new(false), Labels: map[string]string{"site": "lyon"}},
	}
	if diff := intent.Diff(intent.Intents{Hosts: want}, intent.Intents{Hosts: got.Intents.Hosts}); len(diff) > 0 {
		t.Errorf("%+v", diff)
	}
}
