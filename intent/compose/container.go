package compose

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
)

// capabilities returns the names in cap_add or cap_drop, each once.
func capabilities(list *model.Node) (names []string) {
	for _, name := range texts(list) {
		if name = strings.TrimPrefix(strings.ToUpper(name), "CAP_"); !slices.Contains(names, name) && len(names) < intent.MaxArgv {
			names = append(names, name)
		}
	}
	return names
}

func readCapabilities(s *service, list *model.Node) {
	names := capabilities(list)
	if slices.Contains(names, "ALL") && !s.project.Earlier {
		names = nil
		for n := 0; intent.CapabilityName(n) != ""; n++ {
			names = append(names, intent.CapabilityName(n))
		}
	}
	for _, name := range names {
		s.try(list.Pos, list.Key, func(a *intent.App) { a.Run.Capabilities = append(a.Run.Capabilities, name) })
	}
}

func readDroppedCapabilities(s *service, n *model.Node) {
	s.try(n.Pos, n.Key, func(a *intent.App) { a.Run.DropCapabilities = capabilities(n) })
}

func readSecurityOptions(s *service, list *model.Node) {
	for _, n := range list.All() {
		switch name, value, _ := strings.Cut(strings.Replace(n.Text, "=", ":", 1), ":"); {
		case name == "no-new-privileges":
			s.app.Run.NoNewPrivileges = value != "false"
		case name == "seccomp" && value == intent.SeccompUnconfined:
			s.app.Run.Seccomp = value
		case name == "label", name == "apparmor" && (value == "unconfined" || value == "docker-default"):
			s.ignore(list.Key + "." + name)
		default:
			s.differ(n.Pos, list.Key, "security_opt %s cannot be honoured: a copy has Docker's default seccomp profile or none, and no AppArmor profile", quote(n.Text))
		}
	}
}

func readDevices(s *service, list *model.Node) {
	for _, n := range list.All() {
		device, inside := path.Clean(n.Get("source").String()), n.Get("target").String()
		permissions := cmp.Or(n.Get("permissions").String(), "rw")
		if !path.IsAbs(inside) { // HOST:PERMISSIONS
			permissions = cmp.Or(inside, permissions)
		} else if path.Clean(inside) != device {
			device += ":" + path.Clean(inside)
		}
		declared := s.try(n.Pos, list.Key, func(a *intent.App) { a.Run.Devices = append(a.Run.Devices, device) })
		if declared && !(strings.Contains(permissions, "r") && strings.Contains(permissions, "w")) {
			s.differ(n.Pos, "devices.permissions", "the permissions %s cannot be honoured: a copy may read and write its devices", quote(permissions))
		}
	}
}

func readPID(s *service, n *model.Node) {
	if n.Text == intent.PIDHost {
		s.app.Run.PID = n.Text
	} else if n.Text != "" {
		s.differ(n.Pos, n.Key, "pid %s cannot be honoured: a copy shares processes only with its host, by pid: host", quote(n.Text))
	}
}

// mostOpenFiles is the limit of run.open_files, and the default of the kernel's fs.nr_open.
const mostOpenFiles = 1 << 20

func readUlimits(s *service, list *model.Node) {
	for _, n := range list.Entries {
		soft, hard := cmp.Or(n.Get("soft"), n.Get("hard"), n), cmp.Or(n.Get("hard"), n.Get("soft"), n)
		switch {
		case n.Key != "nofile":
			limit := strings.ReplaceAll(strings.Join(slices.Compact([]string{soft.Text, hard.Text}), ":"), "-1", "unlimited")
			newer(set(func(a *intent.App, n *model.Node) { put(&a.Run.Ulimits, n.Key, limit) }))(s, n)
		case hard.Text == "-1":
			s.app.Run.OpenFiles = mostOpenFiles
		default: // the hard limit, to which a program may raise its soft limit
			if count, ok := s.number(hard); ok {
				s.try(n.Pos, "ulimits.nofile", func(a *intent.App) { a.Run.OpenFiles = min(count, mostOpenFiles) })
			}
		}
	}
}

func readSysctls(s *service, list *model.Node) {
	for _, n := range list.Entries {
		s.try(n.Pos, list.Key, func(a *intent.App) { put(&a.Run.Sysctls, n.Key, n.Text) })
	}
}

func readShmSize(s *service, n *model.Node) {
	if size, ok := s.size(n.Pos, n.Key, n.Text); ok {
		s.try(n.Pos, n.Key, func(a *intent.App) { a.Run.ShmSize = size })
	}
}

// readTmpfs converts entries of the form PATH[:OPTION,…].
func readTmpfs(s *service, list *model.Node) {
	for _, n := range list.All() {
		target, options, _ := strings.Cut(n.Text, ":")
		addTmpfs(s, n.Pos, target, strings.Split(options, ","))
	}
}

func addTmpfs(s *service, at model.Pos, target string, options []string) {
	t := intent.Tmpfs{Path: cleanPath(target)}
	for _, option := range options {
		switch name, value, _ := strings.Cut(option, "="); {
		case name == "exec":
			t.Exec = true
		case value == "":
		case name == "size":
			t.Size, _ = s.size(at, "tmpfs", value)
		case name == "mode":
			t.Mode = fileMode(value)
		default:
			s.ignore("tmpfs.options")
		}
	}
	if slices.ContainsFunc(options, func(o string) bool { return strings.HasPrefix(o, "uid=") || strings.HasPrefix(o, "gid=") }) {
		t.Mode = "" // it belongs to root, so all users may write
	}
	s.try(at, "tmpfs", func(a *intent.App) {
		if t.Path == "/dev/shm" {
			a.Run.ShmSize = t.Size
		} else {
			a.Run.Tmpfs = append(slices.Clone(a.Run.Tmpfs), t)
		}
	})
}

// signalNumbers are the stop signals whose numbers are the same on all architectures.
var signalNumbers = map[string]string{"1": "HUP", "2": "INT", "3": "QUIT", "6": "ABRT", "9": "KILL", "15": "TERM"}

func readStopSignal(s *service, n *model.Node) {
	name := strings.TrimPrefix(strings.ToUpper(cmp.Or(signalNumbers[n.Text], n.Text)), "SIG")
	s.try(n.Pos, n.Key, func(a *intent.App) { a.Stop.Signal = "SIG" + name })
}

func readStopGrace(s *service, n *model.Node) {
	if grace, ok := s.span(n); ok {
		s.app.Stop.Grace = grace
	}
}
