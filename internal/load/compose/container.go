package compose

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// capabilityNames returns the names in cap_add or cap_drop, in upper case, without CAP_ and without duplicates.
func capabilityNames(list *model.Node) (names []string) {
	for _, name := range itemTexts(list) {
		if name = strings.TrimPrefix(strings.ToUpper(name), "CAP_"); !slices.Contains(names, name) && len(names) < intent.MaxArgv {
			names = append(names, name)
		}
	}
	return names
}

func readCapabilities(s *service, list *model.Node) {
	names := capabilityNames(list)
	if slices.Contains(names, "ALL") {
		names = nil
		for n := 0; syntax.CapabilityName(n) != ""; n++ {
			names = append(names, syntax.CapabilityName(n))
		}
	}
	for _, name := range names {
		s.updateAppOrReportKey(list.Pos, list.Key, func(a *intent.App) { a.Run.Capabilities = append(a.Run.Capabilities, name) })
	}
}

func readDroppedCapabilities(s *service, n *model.Node) {
	s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { a.Run.DropCapabilities = capabilityNames(n) })
}

func readSecurityOptions(s *service, list *model.Node) {
	for _, n := range list.All() {
		switch name, value, _ := strings.Cut(strings.Replace(n.Text, "=", ":", 1), ":"); {
		case name == "no-new-privileges":
			s.app.Run.NoNewPrivileges = value != "false"
		case name == "seccomp" && value == intent.SeccompUnconfined:
			s.app.Run.Seccomp = value
		case name == "label", name == "apparmor" && (value == "unconfined" || value == "docker-default"):
			s.noteIgnored(list.Key + "." + name)
		default:
			s.reportDifference(n.Pos, list.Key,
				"security_opt %s cannot be honoured: a copy has Docker's default seccomp profile or none, and no AppArmor profile", quote(n.Text))
		}
	}
}

func readDevices(s *service, list *model.Node) {
	for _, n := range list.All() {
		device, inside := path.Clean(n.Get("source").String()), n.Get("target").String()
		permissions := cmp.Or(n.Get("permissions").String(), "rw")
		if !path.IsAbs(inside) { // the entry has the form HOST:PERMISSIONS
			permissions = cmp.Or(inside, permissions)
		} else if path.Clean(inside) != device {
			device += ":" + path.Clean(inside)
		}
		declared := s.updateAppOrReportKey(n.Pos, list.Key, func(a *intent.App) { a.Run.Devices = append(a.Run.Devices, device) })
		if declared && !(strings.Contains(permissions, "r") && strings.Contains(permissions, "w")) {
			s.reportDifference(n.Pos, "devices.permissions", "the permissions %s cannot be honoured: a copy may read and write its devices", quote(permissions))
		}
	}
}

func readPID(s *service, n *model.Node) {
	if n.Text == intent.PIDHost {
		s.app.Run.PID = n.Text
	} else if n.Text != "" {
		s.reportDifference(n.Pos, n.Key, "pid %s cannot be honoured: a copy shares processes only with its host, by pid: host", quote(n.Text))
	}
}

// maxOpenFiles is the upper limit of run.open_files, and the default of the kernel's fs.nr_open.
const maxOpenFiles = 1 << 20

func readUlimits(s *service, list *model.Node) {
	for _, n := range list.Entries {
		soft, hard := cmp.Or(n.Get("soft"), n.Get("hard"), n), cmp.Or(n.Get("hard"), n.Get("soft"), n)
		switch {
		case n.Key != "nofile":
			limit := strings.ReplaceAll(strings.Join(slices.Compact([]string{soft.Text, hard.Text}), ":"), "-1", "unlimited")
			s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { put(&a.Run.Ulimits, n.Key, limit) })
		case hard.Text == "-1":
			s.app.Run.OpenFiles = maxOpenFiles
		default: // nofile takes the hard limit, since a program may raise its soft limit that far
			if count, ok := s.parseNumber(hard); ok {
				s.updateAppOrReportKey(n.Pos, "ulimits.nofile", func(a *intent.App) { a.Run.OpenFiles = min(count, maxOpenFiles) })
			}
		}
	}
}

func readSysctls(s *service, list *model.Node) {
	for _, n := range list.Entries {
		s.updateAppOrReportKey(n.Pos, list.Key, func(a *intent.App) { put(&a.Run.Sysctls, n.Key, n.Text) })
	}
}

func readShmSize(s *service, n *model.Node) {
	if size, ok := s.parseSize(n.Pos, n.Key, n.Text); ok {
		s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { a.Run.ShmSize = size })
	}
}

// readTmpfs converts entries of the form PATH[:OPTION,…].
func readTmpfs(s *service, list *model.Node) {
	for _, n := range list.All() {
		target, options, _ := strings.Cut(n.Text, ":")
		addTmpfs(s, n.Pos, target, strings.Split(options, ","))
	}
}

func addTmpfs(s *service, pos model.Pos, target string, options []string) {
	t := intent.Tmpfs{Path: cleanPath(target)}
	for _, option := range options {
		switch name, value, _ := strings.Cut(option, "="); {
		case name == "exec":
			t.Exec = true
		case value == "":
		case name == "size":
			t.Size, _ = s.parseSize(pos, "tmpfs", value)
		case name == "mode":
			t.Mode = fileMode(value)
		default:
			s.noteIgnored("tmpfs.options")
		}
	}

	if slices.ContainsFunc(options, func(o string) bool { return strings.HasPrefix(o, "uid=") || strings.HasPrefix(o, "gid=") }) {
		t.Mode = "" // uid and gid cannot be honoured: the tmpfs belongs to root, so let all users write
	}

	s.updateAppOrReportKey(pos, "tmpfs", func(a *intent.App) {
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
	s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { a.Stop.Signal = "SIG" + name })
}

func readStopGrace(s *service, n *model.Node) {
	if grace, ok := s.parseDuration(n); ok {
		s.app.Stop.Grace = grace
	}
}
