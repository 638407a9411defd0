package proxy

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// peer is the other end of a client's connection.
type peer struct {
	addr    netip.Addr
	trusted bool
	client  netip.Addr // addr, or the client that a trusted proxy names
}

func peerOf(r *http.Request, trusted []netip.Prefix) peer {
	addr := parseAddr(r.RemoteAddr)
	p := peer{addr, within(trusted, addr), addr}
	if p.trusted {
		p.client = p.origin(cmp.Or(strings.Join(r.Header["X-Forwarded-For"], ","), r.Header.Get("X-Real-Ip")), trusted)
	}
	return p
}

// parseAddr reads an address with or without a port. It returns the zero Addr for other text.
func parseAddr(s string) netip.Addr {
	withPort, err := netip.ParseAddrPort(s)
	addr := withPort.Addr()
	if err != nil {
		addr, _ = netip.ParseAddr(s)
	}
	return addr.Unmap().WithZone("")
}

func within(prefixes []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// endedTLS reports whether the peer is a trusted proxy that got the request over HTTPS.
func (p peer) endedTLS(r *http.Request) bool {
	return p.trusted && strings.EqualFold(r.Header.Get("X-Forwarded-Proto"), "https")
}

// setForwarded writes the headers that describe the client into out.
func (p peer) setForwarded(out http.Header, in *http.Request) {
	for key := range out {
		// A proxy in front does not know the spelling with underscores, which CGI reads alike.
		if describesClient(key) && (!p.trusted || strings.Contains(key, "_")) {
			delete(out, key)
		}
	}
	addr, proto := p.addr.String(), "http"
	if in.TLS != nil {
		proto = "https"
	}
	values := []string{addr, addr, in.Host, proto} // one allocation for all
	for i, key := range [...]string{"X-Forwarded-For", "X-Real-Ip", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		out[key] = values[i : i+1 : i+1]
	}
	if !p.trusted {
		return
	}
	for _, key := range [...]string{"Forwarded", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if v := in.Header[key]; len(v) > 0 {
			out[key] = v
		}
	}
	if chain := strings.Join(in.Header["X-Forwarded-For"], ", "); chain != "" {
		out.Set("X-Forwarded-For", chain+", "+addr)
	}
	out.Set("X-Real-Ip", p.client.String())
}

// origin returns the last address of a chain that is not a trusted proxy. The client itself may
// have written the addresses before that one.
func (p peer) origin(chain string, trusted []netip.Prefix) netip.Addr {
	origin := p.addr
	for _, hop := range slices.Backward(strings.Split(chain, ",")) {
		addr := parseAddr(strings.TrimSpace(hop))
		if !addr.IsValid() || !within(trusted, origin) {
			break
		}
		origin = addr
	}
	return origin
}

// describesClient reports whether apps commonly take the client's address or scheme from a header.
func describesClient(key string) bool {
	if strings.Contains(key, "_") {
		key = http.CanonicalHeaderKey(strings.ReplaceAll(key, "_", "-"))
	}
	switch key {
	case "Forwarded", "X-Real-Ip", "X-Client-Ip", "Client-Ip", "True-Client-Ip", "Cf-Connecting-Ip":
		return true
	}
	return strings.HasPrefix(key, "X-Forwarded")
}
