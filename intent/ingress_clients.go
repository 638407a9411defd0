package intent

import (
	"cmp"
	"net/netip"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Clients lists IP addresses and networks, separated by spaces: "10.0.0.0/24 fd00::/8". HCL writes
// a list. It is a string, so that a Route stays comparable.
type Clients string

// Networks returns the valid entries.
func (c Clients) Networks() []netip.Prefix { return parseNetworks(strings.Fields(string(c))) }

// normalized separates the entries by single spaces. It leaves a list of only spaces unchanged, because an empty list
// would allow all clients.
func (c Clients) normalized() Clients {
	return cmp.Or(Clients(strings.Join(strings.Fields(string(c)), " ")), c)
}

func (c Clients) checkAllowedAddresses(f field) {
	switch list := strings.Fields(string(c)); {
	case c != "" && len(list) == 0:
		f.fail("it names no network; leave it out to allow all clients")
	case len(list) > maxIngressList || len(c) > MaxWord:
		f.fail("the list is too long; at most %d networks are allowed", maxIngressList)
	default:
		f.checkNetworks(list)
	}
}

// checkNetworks validates a list of IP addresses and networks.
func (f field) checkNetworks(list []string) {
	for i, s := range list {
		if _, ok := parseNetwork(s); !ok {
			f.item(i).fail("%s is not an IP address or a network, such as 10.0.0.0/24", syntax.Quote(s))
		}
	}
}
