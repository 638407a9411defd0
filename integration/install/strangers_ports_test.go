//go:build linux

package install

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

const (
	// silenceTimeout is how long a client waits for a port that may drop its packets.
	silenceTimeout = 2 * time.Second

	publishedPort = 8080
	exposedPort   = 9090
	natsPort      = 4222
	linkPort      = 7949
)

// caller makes connections from one of the test's network namespaces, and from one address if it has one.
type caller struct{ netns, addr string }

func (e *exposure) from(addr string) caller { return caller{"/run/netns/" + e.lan, addr} }

func (h *host) caller() caller { return caller{netns: "/run/netns/" + h.Netns} }

// addrOf returns the host's address in the caller's family.
func (c caller) addrOf(h *host) string {
	if strings.Contains(c.addr, ":") {
		return h.addrV6()
	}
	return h.addr
}

func endpoint(addr string, port int) string { return net.JoinHostPort(addr, strconv.Itoa(port)) }

func (c caller) Dial(network, to string) (conn net.Conn, err error) {
	dialer := net.Dialer{Timeout: silenceTimeout, LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.addr)}}
	if network == "udp" {
		dialer.LocalAddr = &net.UDPAddr{IP: net.ParseIP(c.addr)}
	}
	err = rig.In(c.netns, func() (err error) {
		conn, err = dialer.Dial(network, to)
		return err
	})
	return conn, err
}

// reaches returns nil if a TCP port accepts a connection, or a UDP port answers.
func (c caller) reaches(network, addr string, port int) error {
	conn, err := c.Dial(network, endpoint(addr, port))
	if err != nil {
		return err
	}
	defer conn.Close()
	if network == "udp" {
		conn.SetDeadline(time.Now().Add(silenceTimeout))
		conn.Write([]byte("?"))
		_, err = conn.Read(make([]byte, 1))
	}
	return err
}

// get requests a URL at a port of a host, and waits until it gets an answer other than the ingress's 404 or 5xx.
func (e *exposure) get(c caller, h *host, port int, url string) (status int, body string) {
	e.Helper()
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return c.Dial("tcp", endpoint(c.addrOf(h), port))
	}}
	if strings.HasPrefix(url, "https:") {
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		transport.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(e.ganglion("ca")))
	}
	h.await(func() error {
		resp, err := (&http.Client{Transport: transport, Timeout: 10 * time.Second}).Get(url)
		if err != nil {
			return fmt.Errorf("from %s: %w", c.addr, err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		status, body = resp.StatusCode, string(text)
		return errorIf(status >= http.StatusNotFound, url+" answers "+resp.Status)
	})
	e.findsOnly(url, body)
	return status, body
}

// expectStatus requests the URL of a route through each host that has the ingress.
func (e *exposure) expectStatus(want int, url string, from ...string) {
	e.Helper()
	port := 80
	if strings.HasPrefix(url, "https:") {
		port = 443
	}
	for _, addr := range from {
		for _, h := range e.hosts {
			if status, _ := e.get(e.from(addr), h, port, url); status != want {
				e.Errorf("%s gets status %d for %s at %s, want %d", addr, status, url, h.addr, want)
			}
		}
	}
}

// expectOpen waits until each caller reaches a port of a host.
func (e *exposure) expectOpen(network string, h *host, port int, callers ...caller) {
	e.Helper()
	for _, c := range callers {
		h.await(func() error { return c.reaches(network, c.addrOf(h), port) })
	}
}

func (e *exposure) expectClosed(network string, h *host, port int, from ...string) {
	var calls sync.WaitGroup
	for _, addr := range from {
		calls.Go(func() {
			if c := e.from(addr); c.reaches(network, c.addrOf(h), port) == nil {
				e.Errorf("%s reaches %s port %d of %s", addr, network, port, c.addrOf(h))
			}
		})
	}
	calls.Wait()
}

var listeningPort = regexp.MustCompile(`:(\d+) `)

// scanHosts tries on each host the ports at which any host listens, and those that copies use or publish.
func (e *exposure) scanHosts() {
	ports := []int{80, publishedPort, exposedPort}
	for _, h := range e.all() {
		for _, found := range listeningPort.FindAllStringSubmatch(h.must("ss", "--no-header", "--listening", "--numeric", "--tcp"), -1) {
			port, _ := strconv.Atoi(found[1])
			ports = append(ports, port)
		}
	}
	slices.Sort(ports)
	ports = slices.Compact(ports)
	if dynamic := e.copyOf("site").Ports["http"]; !slices.Contains(ports, dynamic) {
		e.Errorf("control: the scan of %v lacks the dynamic port %d", ports, dynamic)
	}

	opened := []int{80, 443, publishedPort, 7946, 7947, natsPort, 6222}
	var calls sync.WaitGroup
	for _, h := range e.all() {
		e.expectOpen("tcp", h, 7947, e.from(publicV4))
		for _, port := range ports {
			if !slices.Contains(opened, port) {
				calls.Go(func() { e.expectClosed("tcp", h, port, publicV4, publicV6) })
			}
		}
	}
	calls.Wait()

	e.expectStatus(http.StatusOK, "http://www.example.com", publicV4, publicV6)
	for _, h := range e.hosts {
		e.expectNoEvents(e.from(publicV4), h.addr)
	}
}

func (e *exposure) expectNoEvents(c caller, addr string) {
	e.Helper()
	if conn, err := nats.Connect(endpoint(addr, natsPort), nats.SetCustomDialer(c)); err == nil {
		conn.Close()
		e.Errorf("NATS at %s takes a client without credentials", addr)
	}
}

func (e *exposure) callDynamicPorts() {
	ports := e.copyOf("site").Ports
	for network, port := range map[string]int{"tcp": ports["http"], "udp": ports["echo"]} {
		e.expectOpen(network, e.admin, port, e.hosts[2].caller(), e.worker.caller())
		e.expectClosed(network, e.admin, port, publicV4, publicV6, officeV4)
	}
}

func (e *exposure) callAsPrivateClients() {
	ports := e.copyOf("site").Ports
	for network, port := range map[string]int{"tcp": ports["http"], "udp": ports["echo"]} {
		e.expectOpen(network, e.admin, port, e.from(privateV4), e.from(sharedV4), e.from(privateV6))
	}
	e.expectStatus(http.StatusOK, "https://grafana.main.internal", privateV4, sharedV4, privateV6)
}

func (e *exposure) callFromAddedRange() {
	e.ganglion("mesh", "set", "private_ranges=198.51.100.0/24")
	port := e.copyOf("site").Ports["http"]
	e.expectOpen("tcp", e.admin, port, e.from(officeV4))
	e.admin.await(func() error {
		status, _ := e.get(e.from(officeV4), e.admin, 443, "https://grafana.main.internal")
		return errorIf(status != http.StatusOK, fmt.Sprint("status ", status))
	})
	e.expectClosed("tcp", e.admin, port, publicV4)
}

func (e *exposure) callExposedPort() {
	h, gallery := e.hosts[1], e.copyOf("gallery")
	h.await(func() error { return h.caller().reaches("tcp", gallery.Addr, exposedPort) })
	e.expectClosed("tcp", h, exposedPort, publicV4, publicV6)
}

func (e *exposure) callPrivateName() {
	e.expectStatus(http.StatusOK, "https://grafana.main.internal", privateV4)
	e.expectStatus(http.StatusForbidden, "https://grafana.main.internal", publicV4, publicV6, officeV4)
}

func (e *exposure) bypassClients() {
	h, port := e.hosts[1], e.copyOf("admin").Ports["http"]
	e.expectStatus(http.StatusOK, "http://admin.example.com", privateV4)
	e.expectOpen("tcp", h, port, e.admin.caller())

	outside := []string{publicV4, publicV6, sharedV4, privateV6}
	e.expectStatus(http.StatusForbidden, "http://admin.example.com", outside...)
	e.expectClosed("tcp", h, port, outside...)
}

func (e *exposure) callPublishedPort() {
	for _, h := range e.all() {
		_, body := e.get(e.from(publicV4), h, publishedPort, "http://shop")
		seen, err := netip.ParseAddr(body)
		if err != nil {
			e.Fatal(err)
		}
		if seen.IsPrivate() || seen.IsLoopback() || seen.IsLinkLocalUnicast() || netip.MustParsePrefix("100.64.0.0/10").Contains(seen) {
			e.Errorf("through %s, the app sees the client %s as %s", h.addr, publicV4, seen)
		}
		if h == e.admin && body != publicV4 {
			e.Errorf("control: on its own host, the app sees the client %s as %s", publicV4, seen)
		}
	}
}

func (e *exposure) connectAsCopy() {
	container := caller{netns: e.admin.Path(fmt.Sprintf("/proc/%d/ns/net", e.copyOf("container").Pid))}
	web := e.copyOf("shop-web").Addr
	e.expectOpen("tcp", e.admin, publishedPort, container)
	e.admin.await(func() error { return e.admin.caller().reaches("tcp", web, 80) })
	if container.reaches("tcp", web, 80) == nil {
		e.Errorf("the copy reaches %s of another set", web)
	}
	e.expectNoEvents(container, e.admin.addr)
	e.expectNoEvents(container, e.admin.gateway().String())
}

// gateway returns the host's address in the network of copies.
func (h *host) gateway() netip.Addr {
	h.t.Helper()
	found := regexp.MustCompile(`10\.198\.\d+\.1\b`).FindString(h.must("ip", "-4", "addr", "show", "dev", "lo"))
	addr, err := netip.ParseAddr(found)
	if err != nil {
		h.t.Fatalf("%s has no gateway: %v", h.Name, err)
	}
	return addr
}

func (e *exposure) checkLinkConsent() {
	link := e.admin.must("ip", "-details", "link", "show", "gln-mesh")
	if e.linkRefused {
		e.findsAll("the accepted link", link, "vxlan")
	} else if !strings.Contains(link, "wireguard") {
		e.Errorf("the mesh has taken a plain link unasked: %s", link)
	}
}

// sendToLink sends one packet of the link from outside, and then the same packet from a member.
func (e *exposure) sendToLink() {
	e.ganglion("mesh", "set", "link=vxlan")
	member := e.hosts[1]
	from, to := member.gateway(), e.admin.gateway()
	var inbox *net.UDPConn
	if err := rig.In(e.admin.caller().netns, func() (err error) {
		inbox, err = net.ListenUDP("udp4", &net.UDPAddr{IP: to.AsSlice()})
		return err
	}); err != nil {
		e.Fatal(err)
	}
	defer inbox.Close()

	send := func(c caller, text string) {
		conn, err := c.Dial("udp", endpoint(e.admin.addr, linkPort))
		if err != nil {
			e.Fatal(err)
		}
		defer conn.Close()
		conn.Write(vxlanPacket(from, inbox.LocalAddr().(*net.UDPAddr).AddrPort(), text))
	}
	// The first round waits for the link. In the second, all packets meet a link that works.
	for _, round := range []string{"first", "second"} {
		e.admin.await(func() error {
			send(e.from(publicV4), publicV4)
			send(e.from(privateV4), privateV4)
			send(member.caller(), round)
			inbox.SetReadDeadline(time.Now().Add(silenceTimeout))
			for buf := make([]byte, 100); ; {
				n, err := inbox.Read(buf)
				if text := string(buf[:n]); err != nil || text == round {
					return err
				} else if text == publicV4 || text == privateV4 {
					e.Errorf("the link takes a packet from %s", text)
				}
			}
		})
	}
}

// vxlanPacket wraps a UDP datagram between two gateways as the link does.
func vxlanPacket(from netip.Addr, to netip.AddrPort, text string) []byte {
	be16 := func(n int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(n)) }
	udp := slices.Concat(be16(int(to.Port())), be16(int(to.Port())), be16(8+len(text)), be16(0), []byte(text))
	ip := slices.Concat([]byte{0x45, 0}, be16(20+len(udp)), []byte{0, 0, 0, 0, 64, 17, 0, 0}, from.AsSlice(), to.Addr().AsSlice())
	sum := 0
	for word := range slices.Chunk(ip, 2) {
		sum += int(binary.BigEndian.Uint16(word))
	}
	copy(ip[10:], be16(^(sum % 0xffff)))

	ethernet := slices.Concat([]byte{2, 0}, to.Addr().AsSlice(), []byte{2, 0}, from.AsSlice(), be16(0x0800))
	return slices.Concat([]byte{8, 0, 0, 0, 0, 0, 71, 0}, ethernet, ip, udp)
}
