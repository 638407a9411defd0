package workload

import "strconv"

// Settings are the process attributes that an app declares for its copies. Each field's zero value selects its default.
type Settings struct {
	Umask         string `json:"umask,omitempty"`          // the umask in octal; empty means DefaultUmask
	OpenFiles     int    `json:"open_files,omitempty"`     // soft and hard limit of open files; 0 means the driver's default
	RuntimeDir    string `json:"runtime_dir,omitempty"`    // name of the copy's directory in /run; empty: none
	LowPorts      bool   `json:"low_ports,omitempty"`      // the copy may bind ports below 1024
	NoCore        bool   `json:"no_core,omitempty"`        // the copy has secrets, and leaves no core dump
	WritableFiles string `json:"writable_files,omitempty"` // an extra directory that a copy without an image may write to

	WaitFor WaitFor      `json:"wait_for,omitempty"`
	Stop    StopSettings `json:"stop,omitzero"`
}

// NoCoreLimit is the RLIMIT_CORE for Settings.NoCore. It is too small for a core file. Unlike 0, it also prevents a
// dump to a program that core_pattern names.
const NoCoreLimit = 1

// DefaultUmask hides a copy's files from all other users.
const DefaultUmask = 0o077

// UmaskBits returns the umask as a number.
func (s Settings) UmaskBits() int {
	mask, err := strconv.ParseUint(s.Umask, 8, 9)
	if err != nil {
		return DefaultUmask
	}
	return int(mask)
}

// RuntimePath returns the path of the runtime directory, empty if there is none.
func (s Settings) RuntimePath() string {
	if s.RuntimeDir == "" {
		return ""
	}
	return "/run/" + s.RuntimeDir
}
