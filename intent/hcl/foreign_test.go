package hcl

import (
	"strings"
	"testing"
)

// TestFieldNamesOfOtherToolsGetHints: the error for a name from compose files, Nomad jobs or manifests
// shows ganglion's equivalent, with the user's own value.
func TestFieldNamesOfOtherToolsGetHints(t *testing.T) {
	for line, want := range map[string]string{
		`image = "redis:7"`:                       `image is not known: an image is named in the run block: run { image = "redis:7" }`,
		`environment = { A = "b" }`:               `environment is not known: it stands in run: run { env = { KEY = "value" } }`,
		`env { }`:                                 `env is not known: it stands in run: run { env = { KEY = "value" } }`,
		`command = "redis"`:                       `command is not known: it stands in run: run { command = [`,
		`cron = "5 4 * * *"`:                      `cron is not known: write schedule = "5 4 * * *"`,
		`replicas = 7`:                            `replicas is not known: write count = 7`,
		`volumes = ["./data:/srv/db"]`:            `volumes is not known: write volume "data" { path = "/srv/db" }`,
		`healthcheck { test = "true" }`:           `healthcheck is not known: write check "http" { path = "/healthz" }`,
		`depends_on = ["db"]`:                     `depends_on is not known: write after = ["db"] in the app`,
		`restart = "always"`:                      `restart is not known: a copy that ends is always restarted`,
		`restart = "no"`:                          `once = true`,
		`ports = ["80:80"]`:                       `ports is not known: write port "http" { static = 80 }`,
		`ports = ["127.0.0.1:8080:80/tcp", "90"]`: `write port "http" { static = 8080 }`,
		`service {}`:                              `service is not known: write port "http" {} and check "http"`,
		`task "db" {}`:                            `task is not known: an app runs one program`,
		`port = 8081`:                             `write port "http" { static = 8081 }`,
		`networks = ["back"]`:                     `run { network = "own" }`,
		`tmpfs = ["/run"]`:                        `tmpfs "/run" {`,
		`memory = 512`:                            `write resources { memory = "256MiB" }`,
		`constraint { attribute = "x" }`:          `write place { require = ["zone == 'a'"] }`,
	} {
		_, err := Parse("x.hcl", []byte("app \"web\" {\n  run { command = [\"a\"] }\n  "+line+"\n}\n"))
		if err == nil || !strings.HasPrefix(err.Error(), "x.hcl:3:3: ") ||
			!strings.Contains(strings.SplitN(err.Error(), "\n", 2)[0], want) || strings.Contains(err.Error(), "not expected here") {
			t.Errorf("%s: %v; want %s", line, err, want)
		}
	}
	for _, kind := range []string{"job", "service", "task", "container"} {
		_, err := Parse("x.hcl", []byte(kind+" \"db\" {\n}\n"))
		if want := "x.hcl:1:1: " + kind + ` is not known: write app "db" { run { command = [`; err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%v; want %s", err, want)
		}
	}
}

// Each answer to a mistake in a file says what to write.
func TestErrorsForCommonMistakesSayWhatToWrite(t *testing.T) {
	inApp := func(text string) string { return "app \"web\" {\nrun { command = [\"a\"] }\n" + text + "\n}" }
	inReflex := func(when, act string) string { return "reflex \"r\" {\nwhen = \"" + when + "\"\nact = " + act + "\n}" }
	for text, want := range map[string]string{
		inApp(`resources { cpu = "500m" }`):     "write cpu = 0.5",
		inApp(`restart { policy = "always" }`):  "This place takes on, limit, window, backoff_max.",
		inApp(`update { batch = 2 }`):           "This place takes strategy, parallel,",
		inApp(`restart { never = true }`):       "write restart { limit = 0 }",
		inApp(`schedule = "every day"`):         "there are also @daily",
		inApp(`port "http" { publish = 8080 }`): `publish is for an image with network = "own"`,
		"app \"web\" {\nrun {\nimage = \"a\"\ntmpfs \"/z\" {}\ntmpfs \"/a.b\" { mode = \"rw\" }\n}\n}": `x.hcl:5:23: `,
		inApp(`after = "db"`):                                         `after = ["db"]`,
		inReflex("true", `emit("x")`):                                 `act = [restart("web")]`,
		inReflex("true", `[webhook("https://example.org", "hello")]`): `{ text = "hello" }`,
		inApp(`place { require = ["size > 10%"] }`):                   "write 0.1 for 10%",
	} {
		if _, err := Parse("x.hcl", []byte(text)); err == nil || !strings.Contains(strings.SplitN(err.Error(), "\n", 2)[0], want) {
			t.Errorf("%s: %v; want %s", text, err, want)
		}
	}
}
