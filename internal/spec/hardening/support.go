package hardening

import (
	"fmt"
	"strings"
)

// Support says which settings a host can enforce. The zero value enforces none.
type Support struct {
	Systemd  int  `json:"systemd,omitempty"`   // the version of the systemd that runs the copies; 0 with the process driver
	Seccomp  bool `json:"seccomp,omitempty"`   // systemd and the kernel can filter system calls
	IPFilter bool `json:"ip_filter,omitempty"` // systemd may attach BPF programs to control groups
}

// filteredKeys are the keys that systemd enforces by a filter of system calls. Without seccomp, it skips them.
const filteredKeys = `ProtectClock ProtectHostname ProtectKernelLogs ProtectKernelModules ProtectKernelTunables PrivateDevices LockPersonality
	MemoryDenyWriteExecute RestrictRealtime RestrictSUIDSGID RestrictNamespaces RestrictAddressFamilies SystemCallFilter SystemCallArchitectures`

// Refusal returns why the host cannot enforce the settings, in words that follow "the host is ", or "".
func (h Support) Refusal(settings []Setting) string {
	for _, s := range settings {
		var why string
		switch since := s.firstVersion(); {
		case h.Systemd == 0:
			return "unable to enforce a sandbox (that needs the driver systemd, and an agent that is root)"
		case h.Systemd < since:
			why = fmt.Sprintf("that needs systemd %d, not %d", since, h.Systemd)
		case !h.Seccomp && hasWord(filteredKeys, s.Name):
			why = "its systemd or its kernel lacks seccomp"
		case !h.IPFilter && s.Kind == Addresses:
			why = "its systemd cannot attach BPF programs to control groups of version 2"
		default:
			continue
		}
		return "unable to enforce sandbox." + s.Field + " (" + why + ")"
	}
	return ""
}

// firstVersion returns the first version of systemd that knows the key and all its values.
func (s Setting) firstVersion() int {
	since := s.Since
	for word, version := range laterWords[s.Kind] {
		if strings.Contains(" "+strings.NewReplacer("~", " ", ":", " ").Replace(strings.Join(s.Values, " "))+" ", " "+word+" ") {
			since = max(since, version)
		}
	}
	return since
}
