package naming

import (
	"encoding/json"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// everyReference has each field that names something, with @ before each name that must get the prefix.
const everyReference = `{
"apps": [
  {"name": "@db", "run": {"image": "pg", "network": "own"}, "ports": {"pg": {"static": 5432}}, "volumes": {"data": {"path": "/d", "shared": true}}},
  {"name": "@web", "after": ["@db"], "place": {"with": ["@db"], "avoid": ["@batch"]},
   "run": {"image": "web", "network": "app:@db", "command": ["x", "${app.@db.pg}", "${$}{app.db.pg} app.db}"], "args": ["${secret.@key}"],
           "env": {"URL": "a:${secret.@key.value}@@${app.@db.pg.host}:${app.@db.pg.port}/${copy.n}", "PEM": "${secret.pem}"}},
   "volumes": {"data": {"path": "/d", "from": "@db"}, "more": {"path": "/e", "from": "@db:data"}},
   "secrets": {"@key": {}, "pem": {"certificate": "a.example.com"}},
   "files": {"/etc/a": {"content": "${secret.@key.value}"}},
   "reflexes": [{"name": "heal", "when": "sense.@load.ok", "act": [{"op": "restart", "target": "@web"}, {"op": "restart"}]}]},
  {"name": "@api", "run": {"command": ["x"], "before": ["x", "${app.@db.pg}"]}, "ports": {"http": {}},
   "routes": [{"name": "a.example.com", "tls": "@cert"}, {"name": "b.example.com", "tls": "auto"}],
   "checks": [{"type": "http", "path": "/${app.@db.pg}", "headers": {"A": "${app.@db.pg}"}}, {"type": "exec", "command": ["x", "${app.@db.pg}"]}]}
],
"reflexes": [
  {"name": "@a", "scope": "copy:@web/2", "when": "sense.@load.value > 1 && host.name != 'sense.load.ok'", "clear": "sense.@load.ok",
   "act": [{"op": "evict", "target": "@api/0"}, {"op": "restart", "target": "unit:x.service"}, {"op": "emit", "target": "web"}]},
  {"name": "@b", "scope": "app:@web", "when": "true", "act": [{"op": "stop"}]},
  {"name": "@c", "scope": "sense:@load", "when": "sense.ok", "act": [{"op": "stop", "target": "@web/*"}]},
  {"name": "@d", "scope": "disk:/var/lib", "when": "true", "act": [{"op": "run", "target": "/bin/true"}]}
],
"senses": [{"name": "@load", "events": ["app.@db.*.unhealthy", "rollout.@web.>", "intent.@web.>", "reflex.@a.>", "host.*.failed", "user.web.>"]}],
"notifies": [{"name": "@chat", "url_secret": "@hook", "headers_secret": "@headers"}],
"backup_targets": [{"name": "offsite", "repository": "/b", "password": "restic", "secrets": {"AWS_SECRET_ACCESS_KEY": "s3"}}],
"ingress": {"dns_hook": {"command": ["/bin/x"], "secrets": {"TOKEN": "dns"}}},
"hosts": [{"name": "h1"}]
}`

func parse(t testing.TB, text string) intent.Intents {
	t.Helper()
	in, err := intent.ParseJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return in
}

func withPrefix(t testing.TB, prefix string) intent.Intents {
	return parse(t, strings.NewReplacer("@@", "@", "@", prefix).Replace(everyReference))
}

func encode(in intent.Intents) string {
	text, _ := json.Marshal(in)
	return string(text)
}

func TestResolveGivesEachNameAndReferenceThePrefix(t *testing.T) {
	in, want := withPrefix(t, ""), withPrefix(t, "pr-12-")
	for i := range want.Apps {
		want.Apps[i].Service = in.Apps[i].Name
	}
	got, err := Scope{Project: "pr-12", Complete: true}.Resolve(in)
	if err != nil || encode(got) != encode(want) {
		t.Errorf("%v\n got %s\nwant %s", err, encode(got), encode(want))
	}
	if encode(in) != encode(withPrefix(t, "")) {
		t.Errorf("the argument has changed: %s", encode(in))
	}
	if same, err := (Scope{}).Resolve(in); err != nil || encode(same) != encode(in) {
		t.Errorf("without a project: %v\n%s", err, encode(same))
	}
}

func TestABareNameStaysInItsProject(t *testing.T) {
	deployed := func(project, name, service string, secrets ...string) DeployedApp {
		a := intent.App{Name: name, Service: service, Secrets: map[string]intent.Secret{}}
		for _, secret := range secrets {
			a.Secrets[secret] = intent.Secret{}
		}
		return DeployedApp{project, a}
	}
	scope := Scope{Project: "pr-12", Complete: true, SecretOwners: map[string]string{"pr-12-token": "pr"}, Apps: []DeployedApp{
		deployed("prod", "prod-pg", "pg"), deployed("pr", "pr-12-db", "12-db", "pr-12-key"), deployed("", "mail", ""), deployed("", "pr-12-old", ""),
		deployed("pr-12", "pr-12-cache", "cache"), deployed("infra", "dns", ""), deployed("shop", "shop-db-3fa9c1", "db"),
	}}
	app := func(fields string) string {
		return `{"apps": [{"name": "web", "run": {"command": ["x"]}, ` + fields + `}]}`
	}
	rule := func(scope string) string {
		return `{"reflexes": [{"name": "r", "when": "true", "act": [{"op": "stop"}], "scope": "` + scope + `"}]}`
	}

	for _, c := range []struct{ in, want string }{
		{app(`"after": ["cache", "prod/pg", "/mail", "infra/dns", "shop/db", "unseen/db"]`), `["pr-12-cache","prod-pg","mail","dns","shop-db-3fa9c1","unseen-db"]`},
		{app(`"after": ["pr/12-db"]`), `["pr-12-db"]`},
		{app(`"after": ["pg"]`), `project pr-12 has no app pg; declare it, or name an app outside of the project, as in "prod/pg"`},
		{app(`"after": ["mail"]`), `as in "/mail"`},
		{app(`"after": ["db"]`), `pr-12-db is not in that project; to use it, write "pr/12-db"`},
		{app(`"place": {"avoid": ["old"]}`), `write "/pr-12-old"`},
		{app(`"place": {"avoid": ["mail"]}`), `["pr-12-mail"]`},
		{app(`"secrets": {"key": {}}`), "which project pr has"},
		{app(`"secrets": {"token": {}}`), "which project pr has"},
		{app(`"secrets": {"/smtp": {}, "prod/key": {}}, "files": {"a": {"content": "${secret./smtp.value}${app.prod/pg.pg}"}}`), `${secret.smtp.value}${app.prod-pg.pg}`},
		{app(`"secrets": {"a": {}, "pr-12/a": {}}`), "two blocks name the same secret"},
		{`{"apps": [{"name": "old", "run": {"command": ["x"]}}]}`, "say --take"},
		{`{"apps": [{"name": "pr-12-web", "service": "web", "run": {"command": ["x"]}}]}`, "without -p"},
		{`{"apps": [{"name": "` + strings.Repeat("a", 60) + `", "run": {"command": ["x"]}}]}`, `"name":"pr-12-` + strings.Repeat("a", 50) + "-"},
		{rule("copy:prod/pg/1"), `"copy:prod-pg/1"`},
		{rule("copy:/*"), `"copy:*"`},
		{rule("sense:/heat"), `"sense:heat"`},
		{rule("copy:*"), `write "/*" to match in the whole mesh`},
		{`{"senses": [{"name": "s", "events": ["app.>"]}]}`, "could match names of other projects"},
		{`{"senses": [{"name": "s", "events": ["app./>", "app.prod/pg.>"]}]}`, `["app.\u003e","app.prod-pg.\u003e"]`},
		{`{"backup_targets": [{"name": "t", "repository": "/b", "password": "prod/restic"}]}`, `"prod-restic"`},
	} {
		out, err := scope.Resolve(parse(t, c.in))
		got := encode(out)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s\n got %s\nwant %s", c.in, got, c.want)
		}
	}
}

// The text fields of the declarations, by whether they can name an app, a secret, a sense or a rule.
const (
	fieldsWithNames = `App.Name App.After App.Secrets Run.Command Run.Env Run.Before Run.Args Run.Network Volume.From Place.Avoid Place.With
		Check.Path Check.Command Check.Headers File.Content Route.TLS Reflex.Name Reflex.When Reflex.Clear Reflex.Scope Action.Target
		Sense.Name Sense.Events Notify.Name Notify.URLSecret Notify.HeadersSecret
		BackupTarget.Password BackupTarget.Secrets BackupTarget.SSHKey DNSHook.Secrets`
	fieldsWithoutNames = `
		App.Service App.Schedule Run.Artifact Run.Digest Run.User Run.Dir Run.Umask Run.RuntimeDir Run.Image Run.Capabilities Run.Devices
		Run.PID Run.Hostname Run.Seccomp Tmpfs.Path Tmpfs.Mode Run.Sysctls Run.ExtraHosts Run.DNS Run.DropCapabilities Run.Groups Run.Ulimits
		Build.Context Build.Dockerfile Build.Inline Build.Target Build.Args Build.Options Run.Layers Run.Pull App.Ports Port.Protocol
		Port.Scrape Port.Publish Port.Of Port.Clients App.Volumes Volume.Path Volume.OnLoss Backup.To Backup.Schedule Dump.Command Dump.Restore
		Verify.Schedule Verify.Command Volume.Subdir Volume.Source Volume.File Volume.Owner Volume.Mode Secret.Env Secret.OnChange
		Secret.Certificate Place.Require Place.Prefer Place.Spread Place.Host Place.Hosts Place.Holders Check.Type Check.Port Check.Scheme
		Check.Selects Restart.On Update.Strategy Update.OnFailure Update.Order Disconnect.Policy Stop.Signal Action.Op Action.Args Reflex.Limit
		Reflex.Mode Reflex.Output Reflex.ForChecks App.Files File.Source File.Mode File.Owner File.OnChange App.Mounts Mount.Host App.Networks
		Network.Aliases Route.Name Route.Path Route.Port Route.Clients Route.Redirect App.NoBackup Sense.Command Sense.User Sense.Files
		Sense.Match Sense.Unit BackupTarget.Name BackupTarget.Repository BackupTarget.Env BackupTarget.KnownHosts BackupTarget.Check
		MeshBackup.Schedule Ingress.Address Ingress.Hosts Ingress.TrustedProxies Ingress.Zones Ingress.Email Ingress.Authority
		Ingress.AuthorityRoot DNSHook.Command Ingress.HealthPath Ingress.DefaultCertificate Notify.URL Notify.Format Notify.Level Notify.Body
		Host.Name Host.Labels Host.ReflexAddresses Host.ReflexUnits Host.HostPaths Host.HTTP Host.LocalRepairs App.WaitFor Stop.FirstSignal
		Sandbox.ProtectSystem Sandbox.ProtectHome Sandbox.ProtectProc Sandbox.ProcSubset Sandbox.ReadOnlyPaths Sandbox.ReadWritePaths
		Sandbox.InaccessiblePaths Sandbox.NoExecPaths Sandbox.ExecPaths Sandbox.CapabilityBoundingSet Sandbox.RestrictNamespaces
		Sandbox.LimitMEMLOCK Sandbox.RestrictAddressFamilies Sandbox.SystemCallFilter Sandbox.SystemCallErrorNumber Sandbox.SystemCallArchitectures
		Sandbox.DevicePolicy Sandbox.DeviceAllow Sandbox.IPAddressDeny Sandbox.IPAddressAllow`
)

// A new field fails here until somebody has decided whether rewriteReferences must rewrite it.
func TestEachTextFieldIsClassified(t *testing.T) {
	known, seen := strings.Fields(fieldsWithNames+fieldsWithoutNames), map[string]bool{}
	var walk func(field string, typ reflect.Type)
	walk = func(field string, typ reflect.Type) {
		switch typ.Kind() {
		case reflect.Map:
			walk(field, typ.Key())
			walk(field, typ.Elem())
		case reflect.Slice, reflect.Pointer:
			walk(field, typ.Elem())
		case reflect.Struct:
			for f := range typ.Fields() {
				walk(typ.Name()+"."+f.Name, f.Type)
			}
		case reflect.String:
			if !seen[field] && !slices.Contains(known, field) {
				t.Errorf("%s is new: if it can hold a name or a placeholder, add it to rewriteReferences and everyReference; list it here in any case", field)
			}
			seen[field] = true
		}
	}
	walk("", reflect.TypeFor[intent.Intents]())
	for _, field := range known {
		if !seen[field] {
			t.Errorf("there is no text field %s", field)
		}
	}
}

func FuzzPlaceholdersKeepAllButTheirNames(f *testing.F) {
	f.Add("a${app.db.pg}${$}{app.db.pg}$${app.db.0.pg.host}}${copy.n}")
	f.Add("${app.prod/db.pg}${secret.a.value}${")
	inserted := regexp.MustCompile(`\$\{app\.zz-`)
	f.Fuzz(func(t *testing.T, text string) {
		w := rewriter{rename: func(ref Reference) string { return "zz-" + ref.Name }}
		got := w.placeholders(text, nil)
		names, err := syntax.Placeholders(text)
		if err != nil || inserted.MatchString(text) {
			return
		}
		apps := len(slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, syntax.AppPlaceholder) }))
		if len(inserted.FindAllString(got, -1)) != apps || inserted.ReplaceAllLiteralString(got, "${app.") != text {
			t.Errorf("%q becomes %q", text, got)
		}
	})
}
