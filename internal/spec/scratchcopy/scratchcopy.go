// Package scratchcopy decides from an app's declaration what the proof of its backup may run. A scratch copy is the isolated
// container in which a proof starts the app, or runs verify.command, on the restored data.
package scratchcopy

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
)

// HostDirs returns the directories of the host that the scratch copy of an app without an image sees. /run, /tmp and /var are
// left out, because they hold the sockets and data of running programs.
func HostDirs() []string {
	return []string{"/bin", "/etc", "/lib", "/lib32", "/lib64", "/opt", "/sbin", "/usr"}
}

// InHostDirs reports whether an absolute path lies in one of HostDirs.
func InHostDirs(file string) bool {
	return slices.ContainsFunc(HostDirs(), func(dir string) bool { return strings.HasPrefix(path.Clean(file)+"/", dir+"/") })
}

// TestsFiles reports whether a verify block has a command that runs on the restored files, in the place of the app.
func TestsFiles(v *intent.Verify) bool { return v != nil && v.FilesOnly && len(v.Command) > 0 }

// WhyAppIsNotStarted returns why a proof does not start an app, or "". The app's verify block v may be nil.
func WhyAppIsNotStarted(app intent.App, v *intent.Verify) string {
	run := app.Run
	switch {
	case lending.ExistsOnlyForVolumes(app):
		return "it only keeps volumes for other apps"
	case v != nil && v.FilesOnly:
		return "verify.files_only is set"
	case app.Once || app.Schedule != "":
		return "it is a job"
	case app.HasPeers():
		return "it needs its peers"
	case len(app.After) > 0 || len(app.References()) > 0 || run.NetworkApp() != "":
		return "it needs other apps"
	case len(app.OwnVolumes()) < len(app.Volumes):
		return "it needs a volume of another app"
	case run.Privileged || run.PID == intent.PIDHost || len(run.Devices) > 0 || slices.ContainsFunc(run.Capabilities, leavesContainer):
		return "it has rights on its host"
	case run.Image != "":
		return ""
	case isHidden(app, run.Command[0]):
		return needsHiddenPath(run.Command[0])
	case len(run.Before) > 0 && isHidden(app, run.Before[0]):
		return needsHiddenPath(run.Before[0])
	case isHidden(app, run.Dir):
		return needsHiddenPath(run.Dir)
	}
	return ""
}

// WhyCommandCannotRun returns why no proof can run the command of the app's verify block v. It returns "" if a proof can,
// or if there is no command.
func WhyCommandCannotRun(app intent.App, v *intent.Verify) string {
	switch {
	case v == nil || len(v.Command) == 0:
		return ""
	case !v.FilesOnly:
		return WhyAppIsNotStarted(app, v)
	case isHidden(app, v.Command[0]):
		return needsHiddenPath(v.Command[0])
	}
	return ""
}

// ForFileTest returns the app as the environment of a command that tests its restored files. The result has the app's image
// or package, user, variables, secrets and own volumes, and nothing that reaches its host or the data of another app.
func ForFileTest(app intent.App) intent.App {
	app.Mounts, app.Checks, app.Run.Args = nil, nil, nil
	app.Volumes = maps.Clone(app.Volumes)
	maps.DeleteFunc(app.Volumes, func(_ string, v intent.Volume) bool { return v.From != "" })

	app.Run.Privileged, app.Run.PID, app.Run.Devices = false, "", nil
	app.Run.Capabilities = slices.DeleteFunc(slices.Clone(app.Run.Capabilities), leavesContainer)
	if isHidden(app, app.Run.Dir) {
		app.Run.Dir = ""
	}
	return app
}

// confinedCapabilities are the Linux capabilities that give a process no way out of its container.
var confinedCapabilities = []string{
	"CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "IPC_LOCK", "KILL", "NET_ADMIN", "NET_BIND_SERVICE", "NET_RAW", "SETGID", "SETUID", "SYS_NICE", "SYS_RESOURCE",
}

func leavesContainer(capability string) bool {
	return !slices.Contains(confinedCapabilities, strings.TrimPrefix(strings.ToUpper(capability), "CAP_"))
}

// isHidden reports whether file is a path of the host that the app's scratch copy does not see.
func isHidden(app intent.App, file string) bool {
	inVolume := slices.ContainsFunc(slices.Collect(maps.Values(app.Volumes)), func(v intent.Volume) bool {
		return v.From == "" && v.Path != "" && strings.HasPrefix(file+"/", v.Path+"/")
	})
	return app.Run.Image == "" && path.IsAbs(file) && !InHostDirs(file) && !inVolume
}

func needsHiddenPath(file string) string {
	return "it needs " + file + ", and a scratch copy sees only /usr, /etc and /opt of its host"
}
