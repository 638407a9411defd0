package rights

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// refusedFields holds the fields of a declaration in which a confined token is refused some value,
// each with such a value; nil stands for any. An entry covers the fields within it.
var refusedFields = map[string]any{
	"Reflexes": nil, "Senses": nil, "BackupTargets": nil, "Ingress": nil, "Notifies": nil, "Hosts": nil,

	"Apps.Name":    "db",
	"Apps.Service": nil, "Apps.Networks": nil,

	"Apps.Run.Image": nil, "Apps.Run.User": "root", "Apps.Run.RuntimeDir": nil, "Apps.Run.Capabilities": nil, "Apps.Run.Devices": nil,
	"Apps.Run.Privileged": nil, "Apps.Run.PID": intent.PIDHost, "Apps.Run.Network": intent.NetworkHost,
	"Apps.Run.Seccomp": intent.SeccompUnconfined, "Apps.Run.Ulimits": map[string]string{"rtprio": "99"},

	"Apps.Ports.Static": 80, "Apps.Ports.Publish": intent.HostPort("443"),
	"Apps.Volumes.Path": nil, "Apps.Volumes.From": "db", "Apps.Volumes.Backup": &intent.Backup{To: "s3"},
	"Apps.Sandbox.ExecPaths": nil, "Apps.Sandbox.IPAddressAllow": nil, "Apps.Sandbox.DeviceAllow": nil,
	"Apps.WaitFor": nil, "Apps.Secrets": nil, "Apps.Mounts": nil,
	"Apps.Place.Avoid": []string{"db"}, "Apps.Place.With": []string{"db"},
	"Apps.Reflexes.Scope": "host", "Apps.Reflexes.Act": []intent.Action{{Op: "run"}}, "Apps.Reflexes.LocalRepair": nil,
	"Apps.Routes.Name": "db.example.org", "Apps.Routes.TLS": "db-certificate",
}

// allowedFields holds the other fields, by what encloses them. None of them reaches beyond the app.
var allowedFields = map[string]string{
	"Apps": "Count PerHost Singleton Schedule Once TTLAfterFinished After AfterTimeout MaxDelay NoBackup",
	"Apps.Run": "Command Before Artifact Digest Env Dir Timeout Umask OpenFiles Args NoExpose Hostname Init ShmSize Sysctls ReadOnly " +
		"ExtraHosts DNS DropCapabilities NoNewPrivileges Groups Layers Pull",
	"Apps.Run.Tmpfs":      "Path Size Mode Exec",
	"Apps.Run.Build":      "Context Dockerfile Inline Target Args Options", // the client builds
	"Apps.Ports":          "Service Protocol Scrape Count Local Peers Of Clients",
	"Apps.Volumes":        "OnLoss Shared Subdir ReadOnly Source KeepFirst File Owner Mode",
	"Apps.Volumes.Mirror": "Every Hosts MaxPause LostAfter MaxAge",
	"Apps.Resources":      "CPU Memory CPULimit MemoryLimit",
	"Apps.Place":          "Require Prefer Spread Host Hosts Holders Workers",
	"Apps.Checks":         "Type Path Port Command Every Timeout Grace Failures Live Scheme Headers Status Selects",
	"Apps.Restart":        "Limit Window BackoffMax Never On",
	"Apps.Update":         "Strategy Parallel Canary HealthyFor Deadline OnFailure MaxErrorRate Order MinReady",
	"Apps.Disconnect":     "Policy Grace",
	"Apps.Stop":           "Signal Grace Delay FirstSignal MainOnly",
	"Apps.Reflexes":       "Name When Clear For ClearFor MaxAge Cooldown Limit Mode Output ForChecks Every Once Tries",
	"Apps.Files":          "Source Content Mode Owner Writable OnChange", // its path is a key; see TestConfinedTokenPermissions
	"Apps.Sandbox": "ProtectSystem ProtectHome ProtectProc ProcSubset ProtectClock ProtectControlGroups ProtectHostname ProtectKernelLogs " +
		"ProtectKernelModules ProtectKernelTunables PrivateDevices PrivateIPC PrivateMounts PrivateNetwork PrivateTmp PrivateUsers ReadOnlyPaths " +
		"InaccessiblePaths NoExecPaths CapabilityBoundingSet NoNewPrivileges LockPersonality MemoryDenyWriteExecute RemoveIPC RestrictRealtime " +
		"RestrictSUIDSGID RestrictNamespaces RestrictAddressFamilies SystemCallFilter SystemCallErrorNumber SystemCallArchitectures DevicePolicy " +
		"IPAddressDeny TasksMax LimitMEMLOCK ReadWritePaths", // the last is valid only with run.user
	"Apps.Routes": "Path Port Clients Redirect Sticky",
}

// TestEveryAppFieldIsAllowedOrRefusedForAnUnprivilegedToken sets each field of a declaration in turn, in an app with
// an image and in one without, and compares the verdict with the field's class.
func TestEveryAppFieldIsAllowedOrRefusedForAnUnprivilegedToken(t *testing.T) {
	apps := map[string]func() intent.App{
		"web": func() intent.App { return statetest.NewApp("web", 1, statetest.OwnNetwork) },
		"job": func() intent.App { return statetest.NewApp("job", 1) },
	}
	w := latestWorld(t)
	w.Put(apps["web"](), apps["job"](), statetest.NewApp("db", 1, func(a *intent.App) {
		a.Ports, a.Routes = map[string]intent.Port{"http": {}}, []intent.Route{{Name: "db.example.org", TLS: intent.TLSOff}}
	}))
	op := api.Operator{Name: "ci", Rights: topology.Rights{Can: topology.CanWrite, Apps: []string{"job", "web"}, Confined: true}}
	refuses := func(path string, value any) bool {
		for _, app := range apps {
			in := intent.Intents{Apps: []intent.App{app()}}
			setField(reflect.ValueOf(&in).Elem(), strings.Split(path, "."), value)
			_, needsAdministrator := state.FindNewRepairConsent(w.State, in)
			if needsAdministrator || authorizeApplyRequest(op, w.State, api.ApplyRequest{}, in) != nil {
				return true
			}
		}
		return false
	}
	if refuses("Apps.Count", nil) {
		t.Fatal("the plain apps are refused")
	}
	classed := len(refusedFields)
	for _, names := range allowedFields {
		classed += len(strings.Fields(names))
	}
	var walk func(prefix string, of reflect.Type)
	walk = func(prefix string, of reflect.Type) {
		for field := range of.Fields() {
			path := strings.TrimPrefix(prefix+"."+field.Name, ".")
			value, refused := refusedFields[path]
			switch inner := structIn(field.Type); {
			case refused, slices.Contains(strings.Fields(allowedFields[prefix]), field.Name) && inner == nil:
				if classed--; refuses(path, value) != refused {
					t.Errorf("%s is classed as refused: %v, and Permit differs", path, refused)
				}
			case inner != nil:
				walk(path, inner)
			default:
				t.Errorf("%s is in neither refusedFields nor allowedFields; if it gives rights on a host, add it to topology.HostRightOf", path)
			}
		}
	}
	if walk("", reflect.TypeFor[intent.Intents]()); classed != 0 {
		t.Errorf("%d classed fields do not exist", classed)
	}
}

// structIn returns the struct that a type is or holds, or nil.
func structIn(of reflect.Type) reflect.Type {
	for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, of.Kind()) {
		of = of.Elem()
	}
	if of.Kind() != reflect.Struct {
		return nil
	}
	return of
}

// setField sets the field at path below v to value, or to some value other than zero if that is nil.
// It makes one element of each list and map on the way.
func setField(v reflect.Value, path []string, value any) {
	switch kind := v.Kind(); {
	case len(path) == 0 && value != nil:
		v.Set(reflect.ValueOf(value))
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		setField(v.Elem(), path, value)
	case kind == reflect.Slice:
		if v.Len() == 0 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		setField(v.Index(0), path, value)
	case kind == reflect.Map:
		element := reflect.New(v.Type().Elem()).Elem()
		setField(element, path, value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.ValueOf("x"), element)
	case len(path) > 0:
		setField(v.FieldByName(path[0]), path[1:], value)
	case kind == reflect.String:
		v.SetString("x")
	case kind == reflect.Bool:
		v.SetBool(true)
	case v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf(2).Convert(v.Type()))
	}
}
