package topology

import (
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// HostRight describes a setting that gives an app privileged access to its host, such as a host mount or an added
// capability. The baseline is an unprivileged user, or a default Docker container.
type HostRight struct {
	Field string // path of the field in the app's declaration, such as "run.privileged"
	Does  string // the effect, as a phrase that follows Field
	Way   string // suggested unprivileged alternative; if empty, the user is told to remove the setting
}

func (h HostRight) String() string { return h.Field + " " + h.Does }

// FirstUnprivilegedPort is the lowest port that any user may bind, by Linux's default.
const FirstUnprivilegedPort = 1024

// HostRightOf returns the first setting that gives an app privileged access to hosts, if there is one. Other apps that it
// refers to are looked up first in appliedApps, the apps of the same apply, and then in the state.
func HostRightOf(s *State, app intent.App, beside []intent.App) (HostRight, bool) {
	rights := hostAccessOfNativeApp(app)
	if app.Run.Image != "" {
		rights = hostAccessOfContainer(app)
	}

	for _, name := range sortedKeys(app.Volumes) {
		if lender, _, ok := app.Volumes[name].Lender(name); ok {
			other, found := s.App(lender)
			if i := slices.IndexFunc(beside, func(a intent.App) bool { return a.Name == lender }); i >= 0 {
				other.Spec, found = beside[i], true
			}
			if found && MixesKinds(app, other.Spec) {
				rights = append(rights, HostRight{Field: "volumes." + name + ".from", Does: "shares files between an image and a program of the hosts"})
			}
		}
	}

	for _, reflex := range app.Reflexes {
		if !StaysInApp(reflex, app.Name) {
			rights = append(rights, HostRight{Field: "reflexes." + reflex.Name, Does: "reaches beyond its app"})
		}
	}
	if len(rights) == 0 {
		return HostRight{}, false
	}
	return rights[0], true
}

// MixesKinds reports whether exactly one of two apps runs a container image. Two such apps must not share files: root
// in the container can create a device node, which the other app's process can open on the host.
func MixesKinds(a, b intent.App) bool { return (a.Run.Image == "") != (b.Run.Image == "") }

// hostAccessOfContainer lists the settings that give a container privileged access to its host. Choosing run.user does not
// count. The user id matters outside the container only if it shares the host's network or PID namespace, and those settings
// are listed already.
func hostAccessOfContainer(app intent.App) (rights []HostRight) {
	run := app.Run
	add := func(has bool, field, does, way string) {
		if has {
			rights = append(rights, HostRight{field, does, way})
		}
	}
	add(run.Privileged, "run.privileged", "gives all rights of root", "")
	add(len(run.Capabilities) > 0, "run.capabilities", "adds a capability", "")
	add(len(run.Devices) > 0, "run.devices", "opens a device of the hosts", "")
	add(run.HostNetwork(), "run.network", "puts an image on the hosts' network", `write network = "own"`)
	add(run.PID == intent.PIDHost, "run.pid", "shows the processes of the hosts", "")
	add(run.Seccomp == intent.SeccompUnconfined, "run.seccomp", "turns the filter of system calls off", "")
	add(intent.RaisesPriority(run.Ulimits), "run.ulimits", "raises the priority of its processes", "remove nice and rtprio")
	for _, at := range sortedKeys(app.Mounts) {
		m := app.Mounts[at]
		add(!slices.Contains(HostPaths{}.WithDefaults(), JoinHostPath(m.Host, m.ReadOnly)), "mounts."+at, "opens "+m.Host+" of the hosts", "use a volume or a file")
	}
	return rights
}

// hostAccessOfNativeApp lists the privileged settings of an app that runs directly on the host, without a container.
// Absolute paths for files and volumes count as privileged, because their mount points are created in the host's file
// system.
func hostAccessOfNativeApp(app intent.App) (rights []HostRight) {
	add := func(has bool, field, does, way string) {
		if has {
			rights = append(rights, HostRight{field, does, way})
		}
	}
	add(app.Run.User != "", "run.user", "names a user of the hosts", "remove it, and the app gets a user of its own")
	add(app.Run.RuntimeDir != "", "run.runtime_dir", "takes a directory in /run of the hosts", "use ${state.dir}")
	for _, at := range sortedKeys(app.Mounts) {
		add(true, "mounts."+at, "opens "+app.Mounts[at].Host+" of the hosts", "use a volume or a file")
	}
	for _, at := range sortedKeys(app.Files) {
		add(path.IsAbs(at), "files."+at, "makes a file on the hosts", "give it a relative path")
	}
	for _, name := range sortedKeys(app.Volumes) {
		add(app.Volumes[name].Path != "", "volumes."+name+".path", "makes a directory on the hosts", "remove it, and use ${state.dir}")
	}
	for _, name := range sortedKeys(app.Ports) {
		static := app.Ports[name].Static
		add(static > 0 && static < FirstUnprivilegedPort, "ports."+name+".static", "adds the capability to bind the ports below 1024", "use a higher port, or a route")
	}
	return rights
}

// StaysInApp reports whether a reflex watches only its own app, and acts only on that app's
// copies on the same host.
func StaysInApp(reflex intent.Reflex, app string) bool {
	own := func(target string) bool { return target == app || strings.HasPrefix(target, app+"/") }
	if kind, target, _ := strings.Cut(reflex.Scope, ":"); reflex.Scope != "" && (kind != "copy" && kind != "app" || !own(target)) {
		return false
	}
	return !slices.ContainsFunc(reflex.Act, func(a intent.Action) bool {
		switch a.Op {
		case "emit", "webhook":
			return false
		case "restart", "stop", "signal", "throttle":
			return a.Target != "" && !own(a.Target)
		}
		return true
	})
}
