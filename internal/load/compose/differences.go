package compose

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// This file handles the ways in which a deployed service behaves differently than under Docker, mostly by warning the user.

// readTerminal notes that tty and stdin_open are left out. Under Docker they keep a shell alive.
func readTerminal(s *service, n *model.Node) {
	if n.True() && (n.Key == "tty" || !s.source.Get("tty").True()) {
		s.note(n.Pos, "%s is left out: a copy has no terminal and no input, so a shell as its command ends at once. "+
			"To keep it, write command: sleep infinity, and enter it with ganglion exec -it", n.Key)
	}
}

func readDomainName(s *service, n *model.Node) {
	if n.Text != "" {
		s.note(n.Pos, "domainname is left out, so hostname -f lacks it; write the full name as hostname")
	}
}

var numberedName = lazyregexp.New(`[\w.-]+-1\b`)

// containerName returns the name that Compose gives the container of a service, such as shop-db-1, if the project
// refers to that name. Otherwise it returns "", because adding all such names would double each hosts file.
func (s *service) containerName() string {
	p := s.project
	if p.numberedNames == nil {
		p.numberedNames = map[string]bool{}
		var search func(*model.Node)
		search = func(n *model.Node) {
			for _, name := range numberedName().FindAllString(n.String(), -1) {
				p.numberedNames[name] = true
			}
			for _, below := range n.All() {
				search(below)
			}
		}
		search(p.model.Root)
	}

	name := p.model.Name + "-" + s.source.Key + "-1"
	for _, n := range s.deployed.Networks {
		// Do not add a new alias on an external network. A user whose token is limited to this project would not be allowed
		// to apply it.
		if n.External && !slices.Contains(n.Aliases, name) {
			return ""
		}
	}
	if !p.numberedNames[name] || !s.source.Get("container_name").Empty() {
		return ""
	}
	return name
}

// noteDifferencesFromDocker notes how new services will behave differently than under Docker, where no Compose key is the cause.
func (p *project) noteDifferencesFromDocker() {
	added := slices.DeleteFunc(slices.Clone(p.services), func(s *service) bool { return s.deployed.Name != "" })
	if p.SecretSets == nil || len(added) == 0 { // SecretSets is nil without a mesh, and every service would then look new
		return
	}

	resolves := "resolves only if the Compose file uses it"
	if p.HostNetwork {
		resolves = "does not resolve"
	}
	if p.AllMounts { // it holds for every project, and asks for no action
		p.addFinding(finding{}, "unlike under Docker, a name such as %s %s",
			clip.Quoted(p.model.Name+"-"+added[0].source.Key+"-1"), resolves)
	}

	var repeated []string
	for _, s := range added {
		if policy := restartPolicyNode(s).String(); !s.app.Restart.Never && !s.hasNoCopies() &&
			s.source.Get("profiles").Empty() && (policy == "" || slices.Contains(neverPolicies, policy)) {
			repeated = append(repeated, s.source.Key)
		}
	}
	if len(repeated) > 0 {
		p.addFinding(finding{}, "unlike under Docker, these services start again if they fail: %s. "+
			`To run a script only once, write restart: "no"`, clip.Quoted(strings.Join(repeated, ", ")))
	}
}
