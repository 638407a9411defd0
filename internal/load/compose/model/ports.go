package model

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// shortPortForm matches [[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL].
var shortPortForm = lazyregexp.New(`^(?:(?:(\[.*\]|[^:]*):)?([^:]*):)?([^:/]+)(?:/((?i:tcp|udp|sctp)?))?$`)

// expandPorts replaces each short item of a ports list by one mapping for each port of its range.
func (d *document) expandPorts(n *Node) {
	if n.Scalar {
		n.Items = []*Node{n.detach()}
	}
	var long []*Node
	for _, item := range n.Items {
		if item.Scalar {
			long = append(long, d.expandShortPort(item)...)
		} else {
			long = append(long, item)
		}
	}
	n.Items = long
}

func (d *document) expandShortPort(n *Node) []*Node {
	m := shortPortForm().FindStringSubmatch(cmp.Or(n.number, n.Text))
	if m == nil {
		m = make([]string, 5)
	}
	first, last, ok := parsePortRange(m[3])
	from, to, valid := parsePortRange(m[2])
	if !ok || m[2] != "" && (!valid || first != last && to-from != last-first) {
		d.failAtCurrentPath(n, "has %s; write PORT, PUBLISHED:PORT or ADDRESS:PUBLISHED:PORT, with ports up to 65535 and ranges of equal length", n.quoted())
	}

	var ports []*Node
	for i := 0; i <= last-first && d.countAgainstSizeLimits(n.Pos, 1, 0); i++ {
		port := &Node{Pos: n.Pos}
		if m[1] != "" {
			port.setDefault("host_ip", unbracketed(m[1]))
		}
		port.setDefault("target", strconv.Itoa(first+i))
		if first == last && from != to {
			port.setDefault("published", strconv.Itoa(from)+"-"+strconv.Itoa(to))
		} else if m[2] != "" {
			port.setDefault("published", strconv.Itoa(from+i))
		}
		port.setDefault("protocol", cmp.Or(strings.ToLower(m[4]), "tcp"))
		ports = append(ports, port)
	}
	return ports
}

func parsePortRange(s string) (first, last int, ok bool) {
	low, high, isRange := strings.Cut(s, "-")
	if !isRange {
		high = low
	}
	a, errA := strconv.ParseUint(low, 10, 16)
	b, errB := strconv.ParseUint(high, 10, 16)
	return int(a), int(b), errA == nil && errB == nil && a <= b
}

func (d *document) checkPortAndAddDefaults(n *Node) {
	n.Entries = slices.DeleteFunc(n.Entries, func(e *Node) bool { return e.Key == "published" && e.Text == "" })
	if _, _, ok := parsePortRange(n.Get("target").String()); !ok {
		d.failAtCurrentPath(n, "has an item without a valid target; add the port in the container, up to 65535")
	}
	if published := n.Get("published"); published != nil {
		if _, _, ok := parsePortRange(published.Text); !ok {
			d.failAtCurrentPath(published, "has published: %s; write a port up to 65535, or a range", published.quoted())
		}
	}
	if address := n.Get("host_ip"); !address.Empty() {
		if _, err := netip.ParseAddr(address.Text); err != nil {
			d.failAtCurrentPath(n, "has an item whose address is not an IP address; write one such as 127.0.0.1")
		}
	}
	n.setDefault("protocol", "tcp")
	n.setDefault("mode", "ingress")
}

func portIdentity(n *Node) string {
	return strings.Join([]string{
		cmp.Or(n.Get("host_ip").String(), "0.0.0.0"), n.Get("published").String(), n.Get("target").String(), n.Get("protocol").String(),
	}, " ")
}
