package gossip

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// DefaultPort is the default gossip port. It is also used for a seed address without a port.
const DefaultPort = 7946

// meshTag is the key of the tag that carries a host's mesh id. memberlist's packet label holds the same id; the tag is a
// second check that refuses hosts of another mesh.
const meshTag = "mesh"

// Config configures a Pool. Name, MeshID, and either Key or Keyring are required.
type Config struct {
	Name   string // name of this host, unique in the mesh
	MeshID string // hosts of another mesh are ignored, even with the same key

	Bind      string // address to listen on, TCP and UDP; empty: 0.0.0.0
	Port      int    // 0: any free port
	Advertise string // IP or IP:PORT at which others reach this host; empty: detected

	Key     []byte            // 16, 24 or 32 bytes; a mesh never gossips in clear text
	Keyring *Keyring          // alternative to Key that allows key rotation while the pool runs
	Tags    map[string]string // at most 512 bytes together; "mesh" is reserved

	Dir   string   // directory for the addresses of known hosts; empty: they are not saved
	Seeds []string // hosts to contact in order to join the mesh, as HOST or HOST:PORT
	// Moved says that this host has another address than in its last run. All hosts may have moved, so the pool contacts
	// its seeds more often at first.
	Moved bool
	// Invitations delivers the addresses of members that the caller has learned of outside of gossip. The pool joins
	// each one that it does not see alive. It may be nil.
	Invitations <-chan netip.AddrPort

	// Transport replaces the network; nil means UDP and TCP. It is a test seam.
	Transport memberlist.NodeAwareTransport
	Timing    Timing
	// Slowdown returns the factor by which this host extends its intervals and timeouts because it lacks CPU time. If
	// it is nil, the factor is 1. It must not block.
	Slowdown func() int
	Logger   *slog.Logger
}

// Timing holds the intervals of the pool. A zero field takes its default. With the defaults, all hosts in a mesh of
// five learn of a failure in 4.5 s, or 7 s at the 99th percentile.
type Timing struct {
	ProbeInterval     time.Duration // one other host is probed this often; default 750 ms
	ProbeTimeout      time.Duration // timeout for the answer to a direct probe; default 500 ms
	GossipInterval    time.Duration // time between two sends of queued broadcasts; default half of ProbeInterval
	PushPullInterval  time.Duration // time between full state exchanges with a random host; default 10 s
	ReconnectInterval time.Duration // time between attempts to reconnect to a failed host; default 10 s
	JoinRetryMax      time.Duration // longest random delay between two join attempts; default 10 s
}

var (
	nameRule = lazyregexp.New(`^[a-z0-9][a-z0-9-]{0,62}$`)
	meshRule = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9_-]{0,63}$`)
)

// validate rejects invalid values and returns the config with its defaults.
func (c Config) validate() (Config, error) {
	var errs []error
	if !nameRule().MatchString(c.Name) {
		errs = append(errs, fmt.Errorf("host name %q: must match %s", c.Name, nameRule()))
	}
	if !meshRule().MatchString(c.MeshID) {
		errs = append(errs, fmt.Errorf("mesh id %q: must match %s", c.MeshID, meshRule()))
	}
	if err := memberlist.ValidateKey(c.Key); err != nil && c.Keyring == nil {
		errs = append(errs, fmt.Errorf("gossip key of %d bytes: must be 16, 24 or 32 bytes", len(c.Key)))
	}
	if c.Port < 0 || c.Port > 65535 {
		errs = append(errs, fmt.Errorf("gossip port %d: must be 0 to 65535", c.Port))
	}
	if err := checkTags(c.Tags, c.MeshID); err != nil {
		errs = append(errs, err)
	}

	if c.Bind == "" {
		c.Bind = "0.0.0.0"
	}
	if _, err := netip.ParseAddr(c.Bind); err != nil {
		errs = append(errs, fmt.Errorf("gossip bind address %q: must be an IP address", c.Bind))
	}
	for _, s := range c.Seeds {
		if _, _, err := splitSeed(s, DefaultPort); err != nil {
			errs = append(errs, err)
		}
	}

	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Slowdown == nil {
		c.Slowdown = func() int { return 1 }
	}
	c.Tags = maps.Clone(c.Tags)
	c.Timing = c.Timing.withDefaults()
	return c, errors.Join(errs...)
}

func (t Timing) withDefaults() Timing {
	def := func(d *time.Duration, v time.Duration) {
		if *d <= 0 {
			*d = v
		}
	}
	def(&t.ProbeInterval, 750*time.Millisecond)
	def(&t.ProbeTimeout, 500*time.Millisecond)
	def(&t.GossipInterval, t.ProbeInterval/2) // every other tick coincides with a probe and costs no extra wake-up
	def(&t.PushPullInterval, 10*time.Second)
	def(&t.ReconnectInterval, 10*time.Second)
	def(&t.JoinRetryMax, 10*time.Second)
	return t
}

// checkTags rejects the reserved tag, and tags whose encoding may exceed memberlist's limit. serf and memberlist panic
// on tags that do not fit.
func checkTags(tags map[string]string, meshID string) error {
	const header, perString = 4, 3
	size := header + 2*perString + len(meshTag) + len(meshID)
	for k, v := range tags {
		if k == meshTag {
			return fmt.Errorf("host tag %q: is set by the mesh itself", k)
		}
		size += 2*perString + len(k) + len(v)
	}
	if size > memberlist.MetaMaxSize {
		return fmt.Errorf("host tags: take %d bytes, the limit is %d; shorten or remove some", size, memberlist.MetaMaxSize)
	}
	return nil
}

func isIP(s string) bool {
	_, err := netip.ParseAddr(s)
	return err == nil
}

// splitSeed takes HOST or HOST:PORT apart; a bare IPv6 address needs no brackets.
func splitSeed(s string, port uint16) (host string, p uint16, err error) {
	if ip, err := netip.ParseAddr(s); err == nil {
		return ip.String(), port, nil
	}
	host, portText, err := net.SplitHostPort(s)
	if err != nil {
		host, portText = s, fmt.Sprint(port)
	}
	n, err := net.LookupPort("tcp", portText)
	if err != nil || host == "" || n == 0 || strings.Contains(host, ":") && !isIP(host) {
		return "", 0, fmt.Errorf("seed %q: want HOST or HOST:PORT", s)
	}
	return host, uint16(n), nil
}
