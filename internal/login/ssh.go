package login

import (
	"fmt"
	"os"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// SSHHost is a host that ganglion add has reached through ssh.
type SSHHost struct {
	Name        string `json:"name"`
	Destination string `json:"destination"`
	// Addr combines the address that ssh connects to with the host's mesh port. It is needed behind NAT, where the host's
	// advertised address does not work.
	Addr string `json:"addr,omitempty"`
}

// MeshID returns the id of the login's mesh, even if its certificate has expired.
func (l Login) MeshID() (string, error) {
	b, err := os.ReadFile(l.Files()[0])
	if err != nil {
		return "", fmt.Errorf("read login %s: %w", l.Name, err)
	}
	peer, err := certificateHolder(textfile.Decode(b))
	if err != nil {
		return "", fmt.Errorf("read login %s: %w", l.Name, err)
	}
	return peer.MeshID, nil
}

// Destinations rereads the login from disk and returns its ssh destinations, except those of the named hosts. The host that
// worked last comes first, and the others follow in the order of Hosts.
func (l Login) Destinations(excludedHosts ...string) (dests []string) {
	l = readLogin(l.Dir)
	rank := func(s SSHHost) int {
		switch i := l.hostIndex(s.Name); {
		case i < 0:
			return MaxHosts
		case s.Addr == l.Last, l.Hosts[i].Addr == l.Last:
			return -1
		default:
			return i
		}
	}
	slices.SortStableFunc(l.SSH, func(a, b SSHHost) int { return rank(a) - rank(b) })
	for _, s := range l.SSH {
		if !slices.Contains(excludedHosts, s.Name) {
			dests = append(dests, s.Destination)
		}
	}
	return dests
}

// LearnSSH stores the ssh destinations of hosts in the login. It keeps the latest MaxHosts of them.
func (l Login) LearnSSH(hosts []SSHHost) error {
	stored := readLogin(l.Dir)
	all := slices.Clone(stored.SSH)
	for _, h := range hosts {
		if !slices.Contains(all, h) {
			all = append(slices.DeleteFunc(all, func(s SSHHost) bool { return s.Name == h.Name || s.Destination == h.Destination }), h)
		}
	}
	if stored.Damage != nil || slices.Equal(all, stored.SSH) {
		return stored.Damage
	}
	stored.SSH = all[max(0, len(all)-MaxHosts):]
	return stored.Save()
}

// dropRemovedSSHHosts drops the ssh destinations of hosts that have left the mesh.
func (l *Login) dropRemovedSSHHosts() {
	l.SSH = slices.DeleteFunc(l.SSH, func(s SSHHost) bool {
		gone := len(l.Hosts) < MaxHosts && l.hostIndex(s.Name) < 0
		if gone && s.Addr == l.Addr {
			l.Addr = l.Last
		}
		return gone
	})
}

func (l Login) hostIndex(host string) int {
	return slices.IndexFunc(l.Hosts, func(h Host) bool { return h.Name == host })
}
