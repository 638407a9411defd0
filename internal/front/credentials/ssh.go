package credentials

import (
	"fmt"
	"os"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// SSHHost is a host that ganglion add has reached through ssh.
type SSHHost struct {
	Name        string `json:"name"`
	Destination string `json:"destination"`
	// Addr is the mesh port at the address that ssh uses. Behind NAT, the advertised one does not work.
	Addr string `json:"addr,omitempty"`
}

// MeshID returns the id of the login's mesh, also if its certificate has ended.
func (l Login) MeshID() (string, error) {
	b, err := os.ReadFile(l.Files()[0])
	if err != nil {
		return "", fmt.Errorf("read login %s: %w", l.Name, err)
	}
	peer, err := peerOfPEM(textfile.Decode(b))
	if err != nil {
		return "", fmt.Errorf("read login %s: %w", l.Name, err)
	}
	return peer.MeshID, nil
}

// Destinations returns the destinations of ssh that are stored now, without those of some hosts. The
// host that has worked last comes first, and the others follow in the order of Hosts.
func (l Login) Destinations(without ...string) (dests []string) {
	l = read(l.Dir)
	rank := func(s SSHHost) int {
		switch i := l.indexOf(s.Name); {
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
		if !slices.Contains(without, s.Name) {
			dests = append(dests, s.Destination)
		}
	}
	return dests
}

// LearnSSH stores the destinations of hosts. It keeps the latest MaxHosts.
func (l Login) LearnSSH(hosts []SSHHost) error {
	now := read(l.Dir)
	all := slices.Clone(now.SSH)
	for _, h := range hosts {
		if !slices.Contains(all, h) {
			all = append(slices.DeleteFunc(all, func(s SSHHost) bool { return s.Name == h.Name || s.Destination == h.Destination }), h)
		}
	}
	if now.Damage != nil || slices.Equal(all, now.SSH) {
		return now.Damage
	}
	now.SSH = all[max(0, len(all)-MaxHosts):]
	return now.Save()
}

// forgetRemoved drops the destinations of hosts that have left the mesh.
func (l *Login) forgetRemoved() {
	l.SSH = slices.DeleteFunc(l.SSH, func(s SSHHost) bool {
		gone := len(l.Hosts) < MaxHosts && l.indexOf(s.Name) < 0
		if gone && s.Addr == l.Addr {
			l.Addr = l.Last
		}
		return gone
	})
}

func (l Login) indexOf(host string) int {
	return slices.IndexFunc(l.Hosts, func(h Host) bool { return h.Name == host })
}
