package model

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// shortPort matches [[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL].
var shortPort = pattern(`^(?:(?:(\[.*\]|[^:]*):)?([^:]*):)?([^:/]+)(?:/((?i:tcp|udp|sctp)?))?$`)

// ports replaces each short item by one mapping for each port of its range.
func (d *document) ports(n *Node) {
	if n.Scalar {
		n.Items = []*Node{n.detach()}
	}
	var long []*Node
	for _, item := range n.Items {
		if item.Scalar {
			long = append(long, d.shortPort(item)...)
		} else {
			long = append(long, item)
		}
	}
	n.Items = long
}

func (d *document) shortPort(n *Node) []*Node {
	m := shortPort().FindStringSubmatch(cmp.Or(n.number, n.Text))
	if m == nil {
		m = make([]string, 5)
	}
	first, last, ok := portRange(m[3])
	from, to, valid := portRange(m[2])
	if !ok || m[2] != "" && (!valid || first != last && to-from != last-first) {
		d.invalid(n, "has %s; write PORT, PUBLISHED:PORT or ADDRESS:PUBLISHED:PORT, with ports up to 65535 and ranges of equal length", n.quoted())
	}
	var ports []*Node
	for i := 0; i <= last-first && d.spend(n.Pos, 1, 0); i++ {
		port := &Node{Pos: n.Pos}
		if m[1] != "" {
			port.assume("host_ip", unbracketed(m[1]))
		}
		port.assume("target", strconv.Itoa(first+i))
		if first == last && from != to {
			port.assume("published", strconv.Itoa(from)+"-"+strconv.Itoa(to))
		} else if m[2] != "" {
			port.assume("published", strconv.Itoa(from+i))
		}
		port.assume("protocol", cmp.Or(strings.ToLower(m[4]), "tcp"))
		ports = append(ports, port)
	}
	return ports
}

func portRange(s string) (first, last int, ok bool) {
	low, high, isRange := strings.Cut(s, "-")
	if !isRange {
		high = low
	}
	a, errA := strconv.ParseUint(low, 10, 16)
	b, errB := strconv.ParseUint(high, 10, 16)
	return int(a), int(b), errA == nil && errB == nil && a <= b
}

func (d *document) port(n *Node) {
	n.Entries = slices.DeleteFunc(n.Entries, func(e *Node) bool { return e.Key == "published" && e.Text == "" })
	if _, _, ok := portRange(n.Get("target").String()); !ok {
		d.invalid(n, "has an item without a valid target; add the port in the container, up to 65535")
	}
	if published := n.Get("published"); published != nil {
		if _, _, ok := portRange(published.Text); !ok {
			d.invalid(published, "has published: %s; write a port up to 65535, or a range", published.quoted())
		}
	}
	if address := n.Get("host_ip"); !address.Empty() {
		if _, err := netip.ParseAddr(address.Text); err != nil {
			d.invalid(n, "has an item whose address is not an IP address; write one such as 127.0.0.1")
		}
	}
	n.assume("protocol", "tcp")
	n.assume("mode", "ingress")
}

func portIdentity(n *Node) string {
	return strings.Join([]string{cmp.Or(n.Get("host_ip").String(), "0.0.0.0"), n.Get("published").String(), n.Get("target").String(), n.Get("protocol").String()}, " ")
}
