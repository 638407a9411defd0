package spec

import (
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// NamedHosts returns the only hosts on which copies may run. Empty: any host.
func NamedHosts(p intent.Place) []string {
	if p.Host != "" {
		return []string{p.Host}
	}
	return p.Hosts
}

// HostRule returns Host or Hosts in short form for a message, or "" if neither is set.
func HostRule(p intent.Place) string {
	const maxShown = 4
	switch {
	case p.Host != "":
		return "place.host = " + p.Host
	case len(p.Hosts) > maxShown:
		return "place.hosts = " + strings.Join(p.Hosts[:maxShown], ", ") + " and " + strconv.Itoa(len(p.Hosts)-maxShown) + " more"
	case len(p.Hosts) > 0:
		return "place.hosts = " + strings.Join(p.Hosts, ", ")
	}
	return ""
}
