package client

import (
	"cmp"
	"context"
	"net"
	"net/url"
	"runtime"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/login"
	"github.com/ganglion-mesh/ganglion/internal/login/failover"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// connection holds the API client for the agent, and its failover transport if there is one.
type connection struct {
	agent  *wire.Client
	remote *failover.Transport // nil for a unix socket, and for an existing connection
}

func (cfg Config) dial() (connection, error) {
	if agent := *hidden.In(&cfg); agent != nil {
		return connection{agent: agent}, nil
	}

	getenv := func(key string) string {
		value, _ := cfg.LookupEnv(key)
		return value
	}
	target, err := login.Choose(getenv, cfg.Addr, cfg.Login, login.HasLocalAgent())
	switch {
	case err != nil:
		return connection{}, api.Invalid(err)
	case target.Addr == "" && target.Login == nil && runtime.GOOS != "linux":
		return connection{}, api.Invalidf("connect agent: agents run only on Linux; run ganglion login HOST --token T, or set GANGLION_ADDR")
	case !target.Remote():
		agent, err := wire.Dial(cmp.Or(target.Addr, "unix://"+DefaultSocket), nil)
		return connection{agent: agent}, api.Invalid(err)
	}
	remote := failover.Config{Notify: cfg.NotifyHost}
	if target.Addr == "" {
		saved := *target.Login
		remote.Hosts, remote.Last, remote.Learn = hostsOf(saved), saved.Last, loginUpdater(saved)
		// listing the hosts of a large mesh is costly, so do it only if the saved list is old
		remote.List = len(saved.Hosts) < login.MaxHosts || saved.HostListIsStale()
		target.Addr = "of login " + saved.Name
	} else if remote.Hosts, err = parseHosts(target.Addr); err != nil {
		return connection{}, err
	}
	if remote.TLS, err = target.TLS(); err != nil {
		return connection{}, api.Invalid(err)
	}

	t := failover.New(remote)
	if cfg.Root != nil {
		return connection{wire.New("https://mesh", failover.RootFallbackTransport{Transport: t, Root: cfg.Root}, target.Addr), t}, nil
	}
	return connection{wire.New("https://mesh", t, target.Addr), t}, nil
}

// parseHosts reads https://HOST:PORT, or several with commas between them.
func parseHosts(list string) (hosts []failover.Host, err error) {
	for _, addr := range textfile.SplitList(list) {
		u, err := url.Parse(addr)
		if err != nil || u.Scheme != "https" || u.Hostname() == "" || strings.Trim(u.Path, "/") != "" {
			return nil, api.Invalidf("agent address %.200q: want unix:/path/of/socket, or https://host:port, or several of these with commas", addr)
		}
		if h := (failover.Host{Addr: net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "443"))}); !slices.Contains(hosts, h) {
			hosts = append(hosts, h)
		}
		if len(hosts) > login.MaxHosts {
			return nil, api.Invalidf("agent addresses: there are more than %d; list the voters", login.MaxHosts)
		}
	}
	if len(hosts) == 0 {
		return nil, api.Invalidf("agent address %.200q: it names no host", list)
	}
	return hosts, nil
}

// hostsOf returns the hosts saved in a login, beginning with the one that the user gave to ganglion login.
func hostsOf(l login.Login) []failover.Host {
	hosts := []failover.Host{{Addr: l.Addr}}
	for _, h := range l.Hosts {
		if named := (failover.Host{Name: textfile.Escaped(h.Name), Addr: h.Addr}); h.Addr == l.Addr {
			hosts[0] = named
		} else {
			hosts = append(hosts, named)
		}
	}
	for _, s := range l.SSH {
		if s.Addr != "" && !slices.ContainsFunc(hosts, func(h failover.Host) bool { return h.Addr == s.Addr }) {
			hosts = append(hosts, failover.Host{Name: textfile.Escaped(s.Name), Addr: s.Addr})
		}
	}
	return hosts
}

// loginUpdater returns a callback that saves the last used host and the current host list in a login.
func loginUpdater(l login.Login) func(string, []api.Host) []failover.Host {
	return func(addr string, listed []api.Host) []failover.Host {
		var hosts []login.Host
		if listed != nil {
			hosts = failover.SelectFailoverHosts(listed, l.Hosts)
			l.Hosts = hosts
		}
		_ = l.SaveKnownHosts(addr, hosts) // optional: the home directory may be read-only
		return hostsOf(l)
	}
}

// retryOnFailover runs a step that is safe to repeat, and repeats it if the client failed over to another host meanwhile.
// It makes at most three attempts.
func (c *Client) retryOnFailover(ctx context.Context, step func() error) error {
	conn, _ := c.connection() // a connection error is reported when the step function runs
	if conn.remote == nil {
		return step()
	}
	for try := 1; ; try++ {
		before := conn.remote.AbandonedConnCount()
		err := step()
		if err == nil || try == 3 || ctx.Err() != nil || conn.remote.AbandonedConnCount() == before || isCode(err, api.CodeDenied) {
			return err
		}
	}
}
