package topology

import (
	"strconv"
	"strings"
)

// HiddenFiles describes a new volume whose path has files on some hosts. The app would start without them.
type HiddenFiles struct {
	App    string   `json:"app"`
	Volume string   `json:"volume"`
	Path   string   `json:"path"`
	Hosts  []string `json:"hosts"`
}

// String returns the warning, with its remedy.
func (h HiddenFiles) String() string {
	hosts := strings.Join(h.Hosts[:min(len(h.Hosts), 3)], ", ")
	return h.App + ": volume " + h.Volume + " starts empty, and hides the files in " + strconv.Quote(h.Path) + " on " + hosts +
		"; to bring them in, stop their program, and run apply --copy-data on that host"
}
