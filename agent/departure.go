package agent

import (
	"errors"
	"fmt"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/enrolment"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// departure records how this host's last membership ended. It is stored until the host is a member again.
type departure struct {
	Mesh string `json:"mesh"` // empty if the host has no earlier membership
	// Removed is set if the mesh has removed the host. Its configuration then neither creates a mesh, nor joins one with
	// Token.
	Removed bool   `json:"removed,omitempty"`
	Token   string `json:"token,omitempty"` // the id of the token that token_file held at that time
}

// loadDeparture reads how a host without an identity has left its last mesh. If it never had one, loadDeparture checks the
// settings that only a new host needs.
func (a *Agent) loadDeparture() error {
	if err := durable.ReadOrQuarantine(a.store.path(fileDeparture), fileFormat, &a.departure, a.cfg.Logger, "init and seeds apply again"); err != nil {
		return err
	}
	if a.departure.Mesh != "" { // the agent of a former member starts with each configuration that it had as a member
		return nil
	}

	err := a.cfg.checkName()
	if err == nil && len(a.cfg.Seeds) > 0 && a.cfg.TokenFile == "" {
		err = errors.New("seeds without token_file: a host needs a token to enrol; make one with ganglion token create")
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return nil
}

// depart records the end of the membership, and then removes the identity and the files of the mesh.
func (a *Agent) depart(removed bool) error {
	d := departure{Mesh: a.meshName, Removed: removed}
	if token, err := enrolment.ReadToken(a.cfg.TokenFile); err == nil {
		d.Token = tokenID(token)
	}

	unsaved := a.store.save(fileDeparture, d)
	err := a.store.leaveMesh()
	if unsaved != nil { // a full disk has space now
		unsaved = a.store.save(fileDeparture, d)
	}
	if unsaved != nil {
		a.cfg.Logger.Warn("init and seeds will apply again at the next start; remove them from the configuration", "error", unsaved)
	}
	return err
}

// tokenID returns the public part of a join token, or "" if the text is no token.
func tokenID(text string) string {
	token, err := trust.ParseToken(text)
	if err != nil {
		return ""
	}
	return token.ID
}

// automaticStart returns what the configuration makes a host without a mesh do when its agent starts.
func (c *Config) automaticStart() api.AutomaticStart {
	switch {
	case c.Init:
		return api.StartInit
	case len(c.Seeds) > 0 && c.TokenFile != "":
		return api.StartJoin
	}
	return ""
}

// startWithoutMesh returns what this run of the agent does by itself while the host has no mesh.
func (a *Agent) startWithoutMesh() api.AutomaticStart {
	start := a.cfg.automaticStart()
	if a.cfg.AwaitOperator || a.departure.Removed && start == api.StartInit {
		return ""
	}
	return start
}

// refusesToken reports whether a removed host had this token before, and so must not join with it by itself.
func (d departure) refusesToken(token string) bool {
	return d.Removed && d.Token != "" && tokenID(token) == d.Token
}
