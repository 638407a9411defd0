package state

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// PrivilegedSetting describes a setting that gives an app privileged access to its host, such as a host mount or an added
// capability. The baseline is an unprivileged user, or a default Docker container.
type PrivilegedSetting struct {
	Field string // path of the field in the app's declaration, such as "run.privileged"
	Does  string // the effect, as a phrase that follows Field
	Way   string // suggested unprivileged alternative; if empty, the user is told to remove the setting
}

func (s PrivilegedSetting) String() string { return s.Field + " " + s.Does }

// FirstUnprivilegedPort is the lowest port that any user may bind, by Linux's default.
const FirstUnprivilegedPort = 1024

// FindPrivilegedSetting returns the first setting that gives an app privileged access to hosts, if there is one. Other apps that it
// refers to are looked up first in appliedApps, the apps of the same apply, and then in the state.
func FindPrivilegedSetting(s *State, app intent.App, appliedApps []intent.App) (PrivilegedSetting, bool) {
	rights := privilegesOfNativeApp(app)
	if app.Run.Image != "" {
		rights = privilegesOfContainer(app)
	}
	if len(app.WaitFor) > 0 { // systemd orders the copy's stop before each job of those units
		rights = append(rights, PrivilegedSetting{Field: "wait_for", Does: "can hold up units of the hosts"})
	}

	for _, name := range slices.Sorted(maps.Keys(app.Volumes)) {
		if lender, _, ok := app.Volumes[name].Lender(name); ok {
			other, found := s.App(lender)
			if i := slices.IndexFunc(appliedApps, func(a intent.App) bool { return a.Name == lender }); i >= 0 {
				other.Spec, found = appliedApps[i], true
			}
			if found && MixesContainerAndNative(app, other.Spec) {
				rights = append(rights, PrivilegedSetting{Field: "volumes." + name + ".from", Does: "shares files between an image and a program of the hosts"})
			}
		}
	}

	for _, reflex := range app.Reflexes {
		if !RuleAffectsOnlyApp(reflex, app.Name) {
			rights = append(rights, PrivilegedSetting{Field: "reflexes." + reflex.Name, Does: "reaches beyond its app"})
		}
	}
	if len(rights) == 0 {
		return PrivilegedSetting{}, false
	}
	return rights[0], true
}

// MixesContainerAndNative reports whether exactly one of two apps runs a container image. Two such apps must not share files: root
// in the container can create a device node, which the other app's process can open on the host.
func MixesContainerAndNative(a, b intent.App) bool { return (a.Run.Image == "") != (b.Run.Image == "") }

// privilegesOfContainer lists the settings that give a container privileged access to its host. Choosing run.user does not
// count. The user id matters outside the container only if it shares the host's network or PID namespace, and those settings
// are listed already.
func privilegesOfContainer(app intent.App) (settings []PrivilegedSetting) {
	run := app.Run
	add := func(isSet bool, field, effect, advice string) {
		if isSet {
			settings = append(settings, PrivilegedSetting{field, effect, advice})
		}
	}
	add(run.Privileged, "run.privileged", "gives all rights of root", "")
	add(len(run.Capabilities) > 0, "run.capabilities", "adds a capability", "")
	add(len(run.Devices) > 0, "run.devices", "opens a device of the hosts", "")
	add(run.HostNetwork(), "run.network", "puts an image on the hosts' network", `write network = "own"`)
	add(run.PID == intent.PIDHost, "run.pid", "shows the processes of the hosts", "")
	add(run.Seccomp == intent.SeccompUnconfined, "run.seccomp", "turns the filter of system calls off", "")
	add(syntax.RaisesPriority(run.Ulimits), "run.ulimits", "raises the priority of its processes", "remove nice and rtprio")
	for _, mountPoint := range slices.Sorted(maps.Keys(app.Mounts)) {
		m := app.Mounts[mountPoint]
		add(!slices.Contains(HostPaths{}.WithDefaults(), JoinHostPath(m.Host, m.ReadOnly)),
			"mounts."+mountPoint, "opens "+m.Host+" of the hosts", "use a volume or a file")
	}
	return settings
}

// privilegesOfNativeApp lists the privileged settings of an app that runs directly on the host, without a container.
// Absolute paths for files and volumes count as privileged, because their mount points are created in the host's file
// system.
func privilegesOfNativeApp(app intent.App) (settings []PrivilegedSetting) {
	add := func(isSet bool, field, effect, advice string) {
		if isSet {
			settings = append(settings, PrivilegedSetting{field, effect, advice})
		}
	}
	add(app.Run.User != "", "run.user", "names a user of the hosts", "remove it, and the app gets a user of its own")
	if s := app.Sandbox; s != nil {
		add(len(s.ExecPaths) > 0, "sandbox.exec_paths", "can lift noexec from a file system of the hosts, by a link",
			"remove it; the app's package stays executable")
		add(len(s.IPAddressAllow) > 0, "sandbox.ip_address_allow", "can lift an IPAddressDeny= of the hosts", "remove it, and name each denied network")
		add(len(s.DeviceAllow) > 0, "sandbox.device_allow", "can lift a DevicePolicy= of the hosts", "")
	}
	add(app.Run.RuntimeDir != "", "run.runtime_dir", "takes a directory in /run of the hosts", "use ${state.dir}")
	for _, mountPoint := range slices.Sorted(maps.Keys(app.Mounts)) {
		add(true, "mounts."+mountPoint, "opens "+app.Mounts[mountPoint].Host+" of the hosts", "use a volume or a file")
	}
	for _, mountPoint := range slices.Sorted(maps.Keys(app.Files)) {
		add(path.IsAbs(mountPoint), "files."+mountPoint, "makes a file on the hosts", "give it a relative path")
	}
	for _, name := range slices.Sorted(maps.Keys(app.Volumes)) {
		add(app.Volumes[name].Path != "", "volumes."+name+".path", "makes a directory on the hosts", "remove it, and use ${state.dir}")
	}
	for _, name := range slices.Sorted(maps.Keys(app.Ports)) {
		static := app.Ports[name].Static
		add(static > 0 && static < FirstUnprivilegedPort,
			"ports."+name+".static", "adds the capability to bind the ports below 1024", "use a higher port, or a route")
	}
	return settings
}

// RuleAffectsOnlyApp reports whether a reflex watches only its own app, and acts only on that app's
// copies on the same host.
func RuleAffectsOnlyApp(reflex intent.Reflex, app string) bool {
	belongsToApp := func(target string) bool { return target == app || strings.HasPrefix(target, app+"/") }
	if kind, target, _ := strings.Cut(reflex.Scope, ":"); reflex.Scope != "" && (kind != "copy" && kind != "app" || !belongsToApp(target)) {
		return false
	}
	if len(SensesOfRule(reflex)) > 0 {
		return false
	}
	return !slices.ContainsFunc(reflex.Act, func(a intent.Action) bool {
		switch a.Op {
		case "emit", "webhook":
			return false
		case "restart", "stop", "signal", "throttle":
			return a.Target != "" && !belongsToApp(a.Target)
		}
		return true
	})
}
