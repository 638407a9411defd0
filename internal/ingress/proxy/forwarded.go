package proxy

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// remotePeer is the remote end of an incoming connection: the client itself, or a proxy in front of the ingress.
type remotePeer struct {
	addr    netip.Addr
	trusted bool
	client  netip.Addr // the client's address: the one that a trusted proxy names, or else addr
}

func peerOf(r *http.Request, trusted []netip.Prefix) remotePeer {
	addr := parseAddr(r.RemoteAddr)
	p := remotePeer{addr, inAnyPrefix(trusted, addr), addr}
	if p.trusted {
		p.client = p.originalClient(cmp.Or(strings.Join(r.Header["X-Forwarded-For"], ","), r.Header.Get("X-Real-Ip")), trusted)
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

func inAnyPrefix(prefixes []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// terminatedTLS reports whether the remote end is a trusted proxy that received the request over HTTPS.
func (p remotePeer) terminatedTLS(r *http.Request) bool {
	return p.trusted && strings.EqualFold(r.Header.Get("X-Forwarded-Proto"), "https")
}

// setForwarded writes the headers that describe the client into out.
func (p remotePeer) setForwarded(out http.Header, in *http.Request) {
	for key := range out {
		// Drop names with underscores even from a trusted proxy: it does not filter that spelling, and CGI treats it like
		// the one with hyphens.
		if isClientForwardingHeader(key) && (!p.trusted || strings.Contains(key, "_")) {
			delete(out, key)
		}
	}

	addr, proto := p.addr.String(), "http"
	if in.TLS != nil {
		proto = "https"
	}
	values := []string{addr, addr, in.Host, proto} // one allocation for all four header values
	for i, key := range [...]string{"X-Forwarded-For", "X-Real-Ip", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		out[key] = values[i : i+1 : i+1]
	}

	// Only a trusted proxy may supply forwarding headers. They then replace the ones set above.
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

// originalClient returns the last address in an X-Forwarded-For chain that is not a trusted proxy. Earlier addresses may
// have been forged by the client.
func (p remotePeer) originalClient(chain string, trusted []netip.Prefix) netip.Addr {
	origin := p.addr
	for _, hop := range slices.Backward(strings.Split(chain, ",")) {
		addr := parseAddr(strings.TrimSpace(hop))
		if !addr.IsValid() || !inAnyPrefix(trusted, origin) {
			break
		}
		origin = addr
	}
	return origin
}

// isClientForwardingHeader reports whether key is a header from which apps commonly read the client's address or scheme, or
// the request's id.
func isClientForwardingHeader(key string) bool {
	if strings.Contains(key, "_") {
		key = http.CanonicalHeaderKey(strings.ReplaceAll(key, "_", "-"))
	}
	switch key {
	case "Forwarded", "X-Real-Ip", "X-Client-Ip", "Client-Ip", "True-Client-Ip", "Cf-Connecting-Ip", requestIDHeader:
		return true
	}
	return strings.HasPrefix(key, "X-Forwarded")
}
