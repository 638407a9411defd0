package intent

import (
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
)

// sandboxedApp returns a valid app in which each key of a sandbox is allowed.
func sandboxedApp() App {
	return App{
		Name: "web", Run: Run{Command: []string{"/bin/web"}, User: "web"},
		Sandbox: &Sandbox{NoExecPaths: []string{"/opt"}, IPAddressDeny: []string{"10.0.0.1"}},
	}
}

func validSandboxValue(key hardening.Key) string {
	if len(key.Words) > 0 {
		return key.Words[0]
	}
	return map[hardening.Kind]string{
		hardening.Flag: "true", hardening.Count: "9", hardening.Errno: "EPERM", hardening.Namespaces: "~user net", hardening.Paths: "-/srv/a",
		hardening.Addresses: "fe80::/64", hardening.Devices: "/dev/null rw", hardening.Capabilities: "~CAP_CHOWN", hardening.Families: "AF_UNIX",
		hardening.SystemCalls: "~@mount ptrace:EPERM",
	}[key.Kind]
}

func TestEachKeyOfASandboxIsAFieldAndPartOfTheVersion(t *testing.T) {
	keys := hardening.Keys()
	if fields := reflect.TypeFor[Sandbox]().NumField(); fields != len(keys) {
		t.Fatalf("%d fields and %d keys", fields, len(keys))
	}
	for _, key := range keys {
		app := sandboxedApp()
		hardening.Add(app.Sandbox, key, validSandboxValue(key))
		if err := app.Validate(); err != nil || app.Version() == sandboxedApp().Version() {
			t.Errorf("%s: %v, version %s", key.Name, err, app.Version())
		}
	}

	plain, empty := sandboxedApp(), sandboxedApp()
	plain.Sandbox, empty.Sandbox = nil, &Sandbox{ExecPaths: []string{}}
	if plain.Version() != empty.Version() || empty.WithDefaults().Sandbox != nil {
		t.Error("an empty block counts")
	}
}

func TestNoKeyOfASandboxTakesUnitSyntaxOrAValueThatTurnsItOff(t *testing.T) {
	for _, key := range hardening.Keys() {
		if key.Kind == hardening.Flag || key.Kind == hardening.Count {
			continue
		}
		valid := validSandboxValue(key)
		values := []string{"~", " ", "+/srv", "/a/../etc", "%h", valid + "%h", valid + "\\", valid + `"`, valid + "\x00", valid + "${copy.n}"}
		for _, lineBreak := range []string{"\n", "\r"} {
			values = append(values, valid+lineBreak, lineBreak+valid, valid+lineBreak+"User=root")
		}
		if key.IsList() {
			values = append(values, "") // it would reset the list
		}
		if key.Kind != hardening.SystemCalls { // there, these are the names of calls that do not exist
			values = append(values, "no", "false", "auto", "default")
		}

		for _, value := range values {
			app := sandboxedApp()
			if hardening.Add(app.Sandbox, key, value); app.Validate() == nil {
				t.Errorf("%s takes %q", key.Name, value)
			}
		}
	}
}

func TestSandboxThatLoosensOrBreaksItsAppIsRefused(t *testing.T) {
	lowPort := map[string]Port{"http": {Static: 80}}
	for want, change := range map[string]func(*App, *Sandbox){
		"an app with an image":        func(a *App, _ *Sandbox) { a.Run.Image = "nginx" },
		"a private user writes only":  func(a *App, s *Sandbox) { a.Run.User, s.ReadWritePaths = "", []string{"/srv"} },
		"there is no no_exec_paths":   func(_ *App, s *Sandbox) { s.NoExecPaths, s.ExecPaths = nil, []string{"/tmp"} },
		"nothing is denied":           func(_ *App, s *Sandbox) { s.IPAddressDeny, s.IPAddressAllow = nil, []string{"any"} },
		`it hides "/var/lib/private"`: func(_ *App, s *Sandbox) { s.InaccessiblePaths = []string{"-/var/lib/private"} },
		"nothing can reach the ports": func(a *App, s *Sandbox) { a.Ports, s.PrivateNetwork = lowPort, true },
		"cannot bind port 80":         func(a *App, s *Sandbox) { a.Ports, s.PrivateUsers = lowPort, true },
		"needs CAP_NET_BIND_SERVICE":  func(a *App, s *Sandbox) { a.Ports, s.CapabilityBoundingSet = lowPort, []string{"none"} },
		"a number from 1":             func(_ *App, s *Sandbox) { s.TasksMax = -1 },
		"at most 256":                 func(_ *App, s *Sandbox) { s.ReadOnlyPaths = make([]string, 257) },
		`user write to "/srv"`:        func(a *App, s *Sandbox) { a.Run.User, s.NoExecPaths = "", []string{"/srv"} },
		`user write to "/tmp/link"`: func(a *App, s *Sandbox) {
			a.Run.User, s.NoExecPaths, s.ExecPaths = "", []string{"/"}, []string{"/tmp/link"}
		},
		`name "/srv" as a whole`: func(a *App, s *Sandbox) {
			a.Mounts, s.ExecPaths = map[string]Mount{"/srv": {Host: "/srv", ReadOnly: true}}, []string{"/srv/bin"}
		},
		"is mounted with read_only": func(a *App, s *Sandbox) {
			a.Mounts, s.ReadWritePaths = map[string]Mount{"/srv": {Host: "/srv", ReadOnly: true}}, []string{"-/srv/up"}
		},
		`write "tmpfs"`: func(a *App, s *Sandbox) {
			a.Volumes, s.ProtectHome = map[string]Volume{"data": {Path: "/home/web"}}, "true"
		},
		`add "localhost"`: func(a *App, s *Sandbox) {
			a.Ports, a.Checks, s.IPAddressDeny = lowPort, []Check{{Type: CheckTCP}}, []string{"any"}
		},
	} {
		app := sandboxedApp()
		change(&app, app.Sandbox)
		if err := app.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
