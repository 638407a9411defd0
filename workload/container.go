package workload

import (
	"maps"
	"slices"
)

// Container has the settings of a copy that runs an image. Spec.Package is then the directory of
// the unpacked image, and Command, Env, User and Dir default to the image's.
type Container struct {
	Args         []string `json:"args,omitempty"` // replace the image's CMD
	Capabilities []string `json:"capabilities,omitempty"`
	Devices      []string `json:"devices,omitempty"`
	Privileged   bool     `json:"privileged,omitempty"`
	PID          string   `json:"pid,omitempty"`     // as intent.Run
	NoRoot       bool     `json:"no_root,omitempty"` // the mesh has image_root=off
	// Since is the generation whose scratch files the copy keeps, because only reloads have
	// followed it. 0: the copy's own generation.
	Since uint64 `json:"since,omitempty"`
}

func (c *Container) equal(o *Container) bool {
	if c == nil || o == nil {
		return c == o
	}
	return slices.Equal(c.Args, o.Args) && slices.Equal(c.Capabilities, o.Capabilities) && slices.Equal(c.Devices, o.Devices) &&
		c.Privileged == o.Privileged && c.PID == o.PID && c.NoRoot == o.NoRoot && c.Since == o.Since
}

// Equal reports whether two specs prepare the same start. The terms of a lease do not count.
func (s *Spec) Equal(o *Spec) bool {
	return s.ID == o.ID && s.Version == o.Version && s.Generation == o.Generation &&
		slices.Equal(s.Command, o.Command) && maps.Equal(s.Env, o.Env) && EqualSecrets(s.Secrets, o.Secrets) &&
		s.User == o.User && s.Package == o.Package && s.Dir == o.Dir && slices.Equal(s.Volumes, o.Volumes) &&
		s.CPU == o.CPU && s.Memory == o.Memory && s.Settings == o.Settings && s.Container.equal(o.Container) &&
		s.SelfHeal == o.SelfHeal && s.Once == o.Once && (s.Lease == nil) == (o.Lease == nil)
}
