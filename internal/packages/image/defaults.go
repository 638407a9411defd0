package image

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Defaults fills in an app's user, stop signal, ports, volumes and check from its image, because the leader needs these
// fields. A job gets only the user and the stop signal. Hosts read the other settings from the image themselves.
//
// The notes are for the user. The error begins with the path of a field.
func Defaults(app intent.App, c Config) (_ intent.App, notes []string, err error) {
	app.Run.User = cmp.Or(app.Run.User, strings.TrimSuffix(c.User, ":"))
	if app.Stop.Signal == "" {
		if app.Stop.Signal, err = stopSignal(c.StopSignal); err != nil {
			return app, nil, err
		}
	}
	if app.Once || app.Schedule != "" {
		return app, nil, nil
	}

	if app.Run.NoExpose || app.Run.Network == intent.NetworkNone || app.Run.NetworkApp() != "" {
		c.ExposedPorts = nil
	}
	if err := checkDynamicPorts(app, c); err != nil {
		return app, nil, err
	}
	if len(app.Ports) == 0 {
		app.Ports = exposedPorts(c)
	}

	if len(app.Checks) == len(app.SelectedPorts()) { // the app has no health check of its own
		app = withHealthcheck(app, c.Healthcheck)
	}

	for _, dir := range slices.Sorted(maps.Keys(c.Volumes)) {
		switch dir = path.Join("/", dir); {
		case hasVolumeAt(app, dir):
		case slices.ContainsFunc(app.Run.Tmpfs, func(t intent.Tmpfs) bool { return path.Clean(t.Path) == dir }):
		case app.Update.Strategy == intent.StrategyBlueGreen:
			notes = append(notes, fmt.Sprintf("the image's volume %.80q is not kept, because a blue-green app has no volumes", dir))
		case len(app.Volumes) >= intent.MaxVolumes:
			return app, nil, fmt.Errorf("volumes: with those of the image, the app has more than %d; declare one at a directory above several of them",
				intent.MaxVolumes)
		default:
			app.Volumes = withVolume(app.Volumes, dir)
		}
	}
	return app, notes, nil
}

func stopSignal(s string) (string, error) {
	name, _ := syntax.StopSignal(cmp.Or(s, "SIGTERM"))
	if name == "" {
		return "", fmt.Errorf("stop.signal: the image stops by %.40q, which ganglion does not send; set stop.signal to one of %s",
			s, strings.Join(syntax.Signals(), ", "))
	}
	return name, nil
}

// exposedPorts returns the ports that the image exposes. It skips an entry that is not NUMBER[/tcp|/udp].
func exposedPorts(c Config) map[string]intent.Port {
	var ports map[string]intent.Port
	for entry := range c.ExposedPorts {
		text, protocol, _ := strings.Cut(strings.ToLower(entry), "/")
		n, err := strconv.ParseUint(text, 10, 16)
		if protocol = cmp.Or(protocol, intent.ProtocolTCP); err != nil || n == 0 || protocol != intent.ProtocolTCP && protocol != intent.ProtocolUDP {
			continue
		}
		name := fmt.Sprintf("port-%d", n)
		if before, ok := ports[name]; ok && before.Protocol != protocol {
			protocol = intent.ProtocolBoth
		}
		if ports == nil {
			ports = map[string]intent.Port{}
		}
		ports[name] = intent.Port{Static: int(n), Protocol: protocol}
	}
	return ports
}

// checkDynamicPorts returns an error if the app has a dynamic port but does not give its number to the program, in arguments
// or environment. The program would then listen on the image's EXPOSE port, while health checks and traffic go to the
// dynamic port.
func checkDynamicPorts(app intent.App, c Config) error {
	listens := slices.Sorted(maps.Keys(exposedPorts(c)))
	argsAndEnv := strings.Join(slices.Concat(app.Run.Command, app.Run.Args, slices.Collect(maps.Values(app.Run.Env)), c.Argv(app.Run.Command, app.Run.Args)), " ")
	for _, name := range slices.Sorted(maps.Keys(app.ListenPorts())) {
		variable := "PORT_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
		if len(listens) > 0 && app.Ports[name].Static == 0 && !strings.Contains(argsAndEnv, "${port."+name+"}") && !strings.Contains(argsAndEnv, variable) {
			fixed := strings.TrimPrefix(listens[0], "port-")
			if !app.Run.HostNetwork() {
				return fmt.Errorf("ports.%s: the image listens on %s, and the program is not told another port; write static = %s, which takes no port of the host",
					name, fixed, fixed)
			}
			return fmt.Errorf("ports.%s: the image listens on %s, and copies use the host's network; write static = %s, "+
				"with network = \"own\" if copies are to share a host, or pass ${port.%s} in run.args or run.env", name, fixed, fixed, name)
		}
	}
	return nil
}

// withHealthcheck adds the image's HEALTHCHECK to the app's checks. As under Docker, a failure of it restarts nothing.
func withHealthcheck(app intent.App, h *Healthcheck) intent.App {
	if h == nil || len(h.Test) < 2 || h.Test[0] != "CMD" && h.Test[0] != "CMD-SHELL" {
		return app
	}

	var command []string
	if h.Test[0] == "CMD-SHELL" {
		command = []string{"/bin/sh", "-c"}
	}
	for _, word := range h.Test[1:] {
		command = append(command, intent.Literal(word))
	}

	const usual = 30 * time.Second // Docker's default interval and timeout
	check := intent.Check{
		Type: intent.CheckExec, Command: command, Live: new(false), Failures: h.Retries,
		Every: intent.Duration(cmp.Or(h.Interval, usual)), Timeout: intent.Duration(cmp.Or(h.Timeout, usual)), Grace: intent.Duration(h.StartPeriod),
	}
	if plain := (intent.App{}).WithDefaults().Update.Deadline; app.Update.Deadline == 0 || app.Update.Deadline == plain {
		app.Update.Deadline = max(plain, check.Grace+2*check.Every)
	}
	app.Checks = append([]intent.Check{check}, app.Checks...)
	return app
}

// hasVolumeAt reports whether the app has a volume at dir or above it.
func hasVolumeAt(app intent.App, dir string) bool { return inVolume(app, dir+"/") }

var notInName = lazyregexp.New(`[^a-z0-9]+`)

// withVolume returns a clone of volumes with an added volume at the path dir. The new volume is named after that path.
func withVolume(volumes map[string]intent.Volume, dir string) map[string]intent.Volume {
	stem := notInName().ReplaceAllString(strings.ToLower(dir), "-")
	stem = cmp.Or(strings.Trim(stem[max(0, len(stem)-syntax.MaxName+3):], "-"), "data")
	name := stem
	for n := 2; ; n++ {
		if _, taken := volumes[name]; !taken {
			break
		}
		name = stem + "-" + strconv.Itoa(n)
	}
	out := map[string]intent.Volume{name: {Path: dir}}
	maps.Copy(out, volumes)
	return out
}
