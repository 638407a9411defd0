package hcl

import (
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestRunBlockSettingsAreParsedAndPrinted(t *testing.T) {
	read := func(run, app string) (intent.Intents, error) {
		return Parse("a.hcl", []byte("app \"web\" {\nrun {\n"+run+"\ncommand = [\"a\"]\n}\n"+app+"\n}\n"))
	}
	in, err := read("umask = 0027\nopen_files = 65536\nruntime_dir = \"web-${copy.n}\"\nenv = { \"node.name\" = \"a\" }", "count = 2")
	want := intent.Run{Command: []string{"a"}, Env: map[string]string{"node.name": "a"}, Umask: "0027", OpenFiles: 65536, RuntimeDir: "web-${copy.n}"}
	if err != nil || !reflect.DeepEqual(in.Apps[0].Run, want) {
		t.Fatalf("got %+v, %v", in, err)
	}
	if _, err := Print(in); err != nil { // it reads its output back
		t.Error(err)
	}
	if _, err := read(`runtime_dir = "web"`, "count = 2\nport \"http\" { static = 80 }"); err != nil {
		t.Errorf("copies with a static port share no host: %v", err)
	}
	for _, c := range []struct{ run, app, why string }{
		{`umask = "0028"`, "", "octal digits"},
		{`umask = 27`, "", "octal digits"},
		{`open_files = 0`, "", "at least 1"},
		{`open_files = 2000000`, "", "between 128 and 1048576"},
		{`runtime_dir = "/run/web"`, "", `write "web" for /run/web`},
		{`runtime_dir = ".."`, "", "not a name in /run"},
		{`runtime_dir = "${host.name}"`, "", "not a name in /run"},
		{`runtime_dir = "systemd"`, "", "belongs to the host"},
		{`runtime_dir = "web"`, "count = 2", `write "web-${copy.n}"`},
		{`runtime_dir = "web"`, `update { strategy = "blue-green" }`, `write "web-${copy.n}"`},
		{`env = { ".a" = "" }`, "", "not the name of an environment variable"},
		{`env = { node.name = "a" }`, "", "stands in quotes"},
		{`limits { files = 65536 }`, "", "write run { open_files = 65536 }"},
		{`RuntimeDirectory = "web"`, "", `write run { runtime_dir = "NAME" }`},
	} {
		if _, err := read(c.run, c.app); err == nil || !strings.HasPrefix(err.Error(), "a.hcl:3:") || !strings.Contains(err.Error(), c.why) {
			t.Errorf("%s: got %v, want %s", c.run, err, c.why)
		}
	}
}

func TestRestartLimitOfZeroIsParsedForJobsAndServices(t *testing.T) {
	const app = "app \"a\" {\nrun { command = [\"a\"] }\nrestart { limit = 0 }\n"
	in, err := Parse("a.hcl", []byte(app+"schedule = \"@every 1d\"\n}"))
	if err != nil || !in.Apps[0].Restart.Never || in.Apps[0].Schedule != "@every 24h" {
		t.Fatalf("got %+v, %v", in, err)
	}
	if text, err := Print(in); err != nil || !strings.Contains(string(text), "limit = 0") {
		t.Errorf("printed %s, %v", text, err)
	}
	if in, err := Parse("a.hcl", []byte(app+"}")); err != nil || !in.Apps[0].RunsOnce() {
		t.Errorf("a service: %+v, %v", in, err)
	}
}

func TestWebhookBodyIsParsedAndPrinted(t *testing.T) {
	read := func(text string) (intent.Intents, error) {
		return Parse("a.hcl", []byte("reflex \"r\" {\nwhen = \"true\"\nlimit = \"3/1d\"\nact = [webhook(\"https://example.org\", { text = \""+text+"\" })]\n}"))
	}
	in, err := read(`${reflex.name} on ${host.name}\n$${HOME}`)
	if err != nil || in.Reflexes[0].Limit != "3/24h" {
		t.Fatalf("got %+v, %v", in, err)
	}
	body, err := in.Reflexes[0].Act[0].Body(map[string]string{"reflex.name": "${host.name}", "host.name": "h1"})
	if err != nil || body["text"] != "${host.name} on h1\n${HOME}" {
		t.Errorf("body %q, %v", body, err)
	}
	if _, err := Print(in); err != nil { // it reads its output back
		t.Error(err)
	}
	if _, err := read("${copy.n}"); err == nil || !strings.Contains(err.Error(), "the body of a webhook has ${host.name}, ") {
		t.Errorf("a placeholder of apps: %v", err)
	}
}
