package workload

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Container has the settings of a copy that runs an image. Spec.Package is then the directory of
// the unpacked image, and Command, Env, User and Dir default to the image's.
type Container struct {
	Args         []string `json:"args,omitempty"` // arguments that replace the image's CMD
	Capabilities []string `json:"capabilities,omitempty"`
	Devices      []string `json:"devices,omitempty"`
	Privileged   bool     `json:"privileged,omitempty"`
	PID          string   `json:"pid,omitempty"`     // the PID namespace setting; see intent.Run.PID
	NoRoot       bool     `json:"no_root,omitempty"` // the copy must not run as root, because the mesh has image_root=off

	// The following fields are as in intent.Run. Hostname has its placeholders filled, and is empty only if the copy
	// uses the host's.
	Network  string            `json:"network,omitempty"`
	Hostname string            `json:"hostname,omitempty"`
	Init     bool              `json:"init,omitempty"`
	Seccomp  string            `json:"seccomp,omitempty"`
	Tmpfs    []intent.Tmpfs    `json:"tmpfs,omitempty"`
	ShmSize  int64             `json:"shm_size,omitempty"`
	Sysctls  map[string]string `json:"sysctls,omitempty"`
	ReadOnly bool              `json:"read_only,omitempty"`

	DropCapabilities []string          `json:"drop_capabilities,omitempty"`
	NoNewPrivileges  bool              `json:"no_new_privileges,omitempty"`
	Groups           []string          `json:"groups,omitempty"`
	Ulimits          map[string]string `json:"ulimits,omitempty"`

	// Net is the copy's network namespace. It is zero if the copy uses the host's network.
	Net Net `json:"net,omitzero"`
	// NetOf is set if the copy shares the network namespace of another app's copy, and identifies that copy.
	NetOf NetOwner `json:"net_of,omitzero"`
	// ExtraHosts holds additional entries for the copy's /etc/hosts; see intent.Run.
	ExtraHosts map[string]string `json:"extra_hosts,omitempty"`

	// Volatile is set if the writable layer lasts for one run, so that it need not survive a power cut. Spec.Equal ignores
	// this field, which follows from the version.
	Volatile bool `json:"volatile,omitempty"`
	// Clean starts the container on an empty writable layer. Otherwise it gets the layer of the copy's previous start, whatever
	// the version of that was; package scratch decides. Spec.Equal ignores this field.
	Clean bool `json:"-"`
}

// OwnNetwork reports whether the copy has a network namespace of its own. c may be nil.
func (c *Container) OwnNetwork() bool {
	return c != nil && !(intent.Run{Network: c.Network}).HostNetwork()
}

// DiscardsWritableLayer reports whether the container's writable layer is to be deleted before it starts. c may be nil.
func (c *Container) DiscardsWritableLayer() bool { return c != nil && c.Clean }

// Net is the network namespace that the agent has made for a copy.
type Net struct {
	Namespace string     `json:"namespace"`     // path of the namespace's file, which systemd too can open for setns(2)
	Addr      netip.Addr `json:"addr,omitzero"` // the copy's IP address; zero if its network is intent.NetworkNone
}

// NetOwner identifies the copy, and its version, for which a shared network namespace was made.
type NetOwner struct {
	ID      CopyID `json:"id"`
	Version string `json:"version"`
}

func (c *Container) equal(o *Container) bool {
	if c == nil || o == nil {
		return c == o
	}
	if c.NetOf != o.NetOf || !maps.Equal(c.ExtraHosts, o.ExtraHosts) {
		return false
	}
	return slices.Equal(c.Args, o.Args) && slices.Equal(c.Capabilities, o.Capabilities) && slices.Equal(c.Devices, o.Devices) &&
		slices.Equal(c.DropCapabilities, o.DropCapabilities) && c.NoNewPrivileges == o.NoNewPrivileges &&
		slices.Equal(c.Groups, o.Groups) && maps.Equal(c.Ulimits, o.Ulimits) &&
		c.Privileged == o.Privileged && c.PID == o.PID && c.NoRoot == o.NoRoot &&
		c.Network == o.Network && c.Hostname == o.Hostname && c.Init == o.Init && c.Seccomp == o.Seccomp && slices.Equal(c.Tmpfs, o.Tmpfs) &&
		c.ShmSize == o.ShmSize && maps.Equal(c.Sysctls, o.Sysctls) && c.ReadOnly == o.ReadOnly && c.Net == o.Net
}

// Equal reports whether two specs would run a copy in the same way. Of the lease, it compares only whether there is one, not
// its token or expiry.
func (s *Spec) Equal(o *Spec) bool {
	return s.ID == o.ID && s.Version == o.Version && s.Generation == o.Generation &&
		slices.Equal(s.Command, o.Command) && maps.Equal(s.Env, o.Env) && EqualSecrets(s.Secrets, o.Secrets) &&
		s.User == o.User && s.Package == o.Package && s.Dir == o.Dir && slices.Equal(s.Volumes, o.Volumes) && slices.EqualFunc(s.Binds, o.Binds, Bind.Equal) &&
		s.CPU == o.CPU && s.Memory == o.Memory && s.Settings == o.Settings && s.Container.equal(o.Container) && s.Sandbox.Equal(o.Sandbox) &&
		s.SelfHeal == o.SelfHeal && s.Once == o.Once && s.MayEnd == o.MayEnd && s.Streams == o.Streams && (s.Lease == nil) == (o.Lease == nil)
}
