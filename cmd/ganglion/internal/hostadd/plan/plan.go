// Package plan decides which steps ganglion add takes on each machine, and when a host counts as healthy.
package plan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Machine holds the facts that an inspection has found at an ssh destination.
type Machine struct {
	Destination string
	Wanted      string // the host name that the user asked for; may be empty

	BootID   string
	Hostname string
	Systemd  bool
	Format   string // the package format: deb, rpm, or empty for neither
	Arch     string // CPU architecture as a GOARCH value, such as amd64
	Restic   bool
	// Current is true if ganglion is completely installed, in a release new enough to have the command "ganglion relay".
	Current  bool
	Enrolled bool // the agent's data_dir already holds a host identity from some mesh
	Config   Config
	Agent    api.Version // the agent's version info; zero if it does not answer or Current is false
}

// Mesh is the mesh that the machines are to join. The zero value means that the first machine creates one.
type Mesh struct {
	ID    string
	Hosts []api.Host
}

// Step is the work to do on one machine. It is done in the order of the fields.
type Step struct {
	Machine
	Name    string
	Install *Package // the deb or rpm to install; nil keeps the installed release
	Append  string   // lines for agent.hcl
	Restart bool
	Join    bool // join the mesh, or create it
}

// Decide returns a step for each machine, or an error with one line for each that cannot be added.
func Decide(machines []Machine, mesh Mesh, packages []Package) ([]Step, error) {
	var steps []Step
	var refusals []error
	release := mesh.LeaderVersion()
	for _, m := range machines {
		s := stepFor(m)
		err := cmp.Or(s.checkMachine(mesh), s.checkName(mesh, steps))
		if err == nil && !m.Current {
			s.Install, err = choosePackage(packages, m, release)
		}
		if err != nil {
			refusals = append(refusals, fmt.Errorf("add %s: %s", m.Destination, textfile.Escaped(err.Error())))
		} else if s.Install != nil {
			release = cmp.Or(release, s.Install.Release)
		}
		steps = append(steps, s)
	}
	return steps, errors.Join(refusals...)
}

// LeaderVersion returns the version of the leader, or "".
func (m Mesh) LeaderVersion() string {
	for _, h := range m.Hosts {
		if h.Role == "leader" {
			return h.Version
		}
	}
	return ""
}

func stepFor(m Machine) Step {
	label, _, _ := strings.Cut(strings.ToLower(m.Hostname), ".")
	s := Step{Machine: m, Name: m.Agent.Host, Join: m.Agent.Mesh == ""}
	if s.Join {
		s.Name = cmp.Or(m.Config.Name, m.Wanted, label)
	}

	if s.Join && m.Config.Name == "" && m.Wanted != "" {
		s.Append = fmt.Sprintf("name = %q\n", s.Name)
	}
	if m.Config.HostBlocks == "" {
		s.Append += "allow_host_blocks = true\n"
	}
	s.Restart = s.Append != "" || m.Agent.Host != s.Name
	return s
}

func (s Step) checkMachine(mesh Mesh) error {
	switch {
	case !s.Systemd:
		return errors.New("it does not run Linux with systemd; start ganglion agent there by other means, and run ganglion join")
	case s.Join && s.Enrolled && !s.Current:
		return errors.New("it is a host of a mesh, with an earlier release of ganglion or none; upgrade it first, or purge the package to begin anew")
	case s.Join && s.Enrolled:
		return errors.New("it is a host of a mesh, and its agent does not run; see systemctl status ganglion there")
	case s.Join && s.Config.JoinsItself:
		return fmt.Errorf("its %s has init or seeds, so it finds a mesh by itself; remove these keys", ConfigFile)
	case !s.Join && s.Agent.MeshID == "":
		return fmt.Errorf("it is a copy of host %s, with its identity; run ganglion join --name NEW-NAME --ssh %s first", s.Name, s.Destination)
	case !s.Join && mesh.ID == "":
		return fmt.Errorf("it is a host of mesh %s; name it first to add the others to that mesh, or run ganglion leave --ssh %s", s.Agent.Mesh, s.Destination)
	case !s.Join && s.Agent.MeshID != mesh.ID:
		return fmt.Errorf("it is a host of another mesh, named %s; to take it from there, run ganglion leave --ssh %s", s.Agent.Mesh, s.Destination)
	}
	return nil
}

func (s Step) checkName(mesh Mesh, earlier []Step) error {
	rename := "give it another name: NAME=" + s.Destination
	if !s.Join {
		rename = "to rename it, run ganglion leave --ssh " + s.Destination + " first"
	} else if s.Config.Name != "" {
		rename = "change name in its " + ConfigFile
	}

	for _, other := range earlier {
		if other.BootID == s.BootID && s.BootID != "" {
			return fmt.Errorf("it is the same machine as %s; name it once", other.Destination)
		}
		if other.Name == s.Name {
			return fmt.Errorf("it is named %s, as %s is; %s", s.Name, other.Destination, rename)
		}
	}

	// A host that is still joining does not block the name: it may be this very machine, after an interrupted run. The
	// leader detects a real conflict by comparing the hosts' keys.
	taken := slices.ContainsFunc(mesh.Hosts, func(h api.Host) bool { return h.Name == s.Name && h.Status != "joining" })
	switch {
	case s.Wanted != "" && s.Wanted != s.Name:
		return fmt.Errorf("it is named %s, not %s; %s", s.Name, s.Wanted, rename)
	case s.Join && syntax.CheckName(s.Name) != nil:
		return fmt.Errorf("%.80q cannot name a host; %s", s.Name, rename)
	case s.Join && taken:
		return fmt.Errorf("the mesh has a host named %s; if this machine replaces it, run ganglion remove %[1]s --force first, or else %s", s.Name, rename)
	}
	return nil
}
