package intent

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Clients lists IP addresses, networks and ClientsPrivate, separated by spaces: "10.0.0.0/24 fd00::/8". HCL writes
// a list. It is a string, so that a Route and a Port stay comparable.
type Clients string

// ClientsPrivate is the entry of Clients that stands for all private addresses, with those of the setting private_ranges.
const ClientsPrivate Clients = "private"

// Networks returns the addresses and networks of the list.
func (c Clients) Networks() []netip.Prefix { return parseNetworks(strings.Fields(string(c))) }

// HasPrivate reports whether the list has the entry ClientsPrivate.
func (c Clients) HasPrivate() bool {
	return slices.Contains(strings.Fields(string(c)), string(ClientsPrivate))
}

// WithPrivate returns the list with the given networks in place of ClientsPrivate.
func (c Clients) WithPrivate(networks Clients) Clients {
	return Clients(strings.ReplaceAll(string(c), string(ClientsPrivate), string(networks)))
}

// restricts reports whether the list is set, and has no network that covers the whole internet.
func (c Clients) restricts() bool {
	return c != "" && !slices.Contains(c.Networks(), netip.PrefixFrom(netip.IPv4Unspecified(), 0))
}

// PortClients returns the lists that restrict a port on the host's network. A client must be in each of them. A port that
// declares no clients admits only the clients of its routes, and only private addresses if it is dynamic.
func (a App) PortClients(name string) (lists []Clients) {
	port := a.Ports[name]
	if port.Clients != "" {
		return []Clients{port.Clients}
	}
	if port.Static == 0 {
		lists = append(lists, ClientsPrivate)
	}
	for _, r := range a.Routes {
		if r.Clients.restricts() && r.Redirect == "" && cmp.Or(a.Ports[r.Port].Of, r.Port) == name && !slices.Contains(lists, r.Clients) {
			lists = append(lists, r.Clients)
		}
	}
	return lists
}

// normalized separates the entries by single spaces. It leaves a list of only spaces unchanged, because an empty list
// stands for the default.
func (c Clients) normalized() Clients {
	return cmp.Or(Clients(strings.Join(strings.Fields(string(c)), " ")), c)
}

func (c Clients) checkAllowedAddresses(f field) {
	switch list := strings.Fields(string(c)); {
	case c != "" && len(list) == 0:
		f.fail("it names no network; name one, or leave it out")
	case len(list) > maxIngressList || len(c) > MaxWord:
		f.fail("the list is too long; at most %d networks are allowed", maxIngressList)
	default:
		for i, entry := range list {
			if Clients(entry) != ClientsPrivate {
				f.item(i).checkNetwork(entry)
			}
		}
	}
}

// checkNetworks validates a list of IP addresses and networks.
func (f field) checkNetworks(list []string) {
	for i, entry := range list {
		f.item(i).checkNetwork(entry)
	}
}

func (f field) checkNetwork(text string) {
	if _, ok := parseNetwork(text); !ok {
		f.fail("%s is not an IP address or a network, such as 10.0.0.0/24", syntax.Quote(text))
	}
}
