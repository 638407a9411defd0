package compose

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// This file has the habits of Docker that a copy does not share, or shares only on demand.

// readTerminal reports tty and stdin_open, which keep a shell alive under Docker.
func readTerminal(s *service, n *model.Node) {
	if n.True() && (n.Key == "tty" || !s.source.Get("tty").True()) {
		s.note(n.Pos, "%s is left out: a copy has no terminal and no input, so a shell as its command ends at once. To keep it, write command: sleep infinity, and enter it with ganglion exec -it", n.Key)
	}
}

func readDomainName(s *service, n *model.Node) {
	if n.Text != "" {
		s.note(n.Pos, "domainname is left out, so hostname -f lacks it; write the full name as hostname")
	}
}

var numberedName = pattern(`[\w.-]+-1\b`)

// containerName returns the name that Compose gives the container of a service, such as shop-db-1,
// if the project uses it. Otherwise it would double the names in each hosts file.
func (s *service) containerName() string {
	p := s.project
	if p.numbered == nil {
		p.numbered = map[string]bool{}
		var search func(*model.Node)
		search = func(n *model.Node) {
			for _, name := range numberedName().FindAllString(n.String(), -1) {
				p.numbered[name] = true
			}
			for _, below := range n.All() {
				search(below)
			}
		}
		search(p.model.Root)
	}
	name := p.model.Name + "-" + s.source.Key + "-1"
	for _, n := range s.present.Networks {
		if n.External && !slices.Contains(n.Aliases, name) { // a confined token cannot add a name there
			return ""
		}
	}
	if !p.numbered[name] || !s.source.Get("container_name").Empty() {
		return ""
	}
	return name
}

// noteDifferences reports, when a service is first applied, the differences that no key names.
func (p *project) noteDifferences() {
	added := slices.DeleteFunc(slices.Clone(p.services), func(s *service) bool { return s.present.Name != "" })
	if p.SecretSets == nil || p.Earlier || len(added) == 0 { // without a mesh, every service would be new
		return
	}
	resolves := "resolves only if the Compose file uses it"
	if p.HostNetwork {
		resolves = "does not resolve"
	}
	p.add(finding{}, "unlike under Docker, restart and stop delete the files outside of volumes, and a name such as %s %s",
		clip.Quoted(p.model.Name+"-"+added[0].source.Key+"-1"), resolves)
	var repeated []string
	for _, s := range added {
		if policy := restartNode(s).String(); !s.app.Restart.Never && !s.idle() && s.source.Get("profiles").Empty() && (policy == "" || slices.Contains(neverPolicies, policy)) {
			repeated = append(repeated, s.source.Key)
		}
	}
	if len(repeated) > 0 {
		p.add(finding{}, "unlike under Docker, these services start again if they fail: %s. To run a script only once, give it a profile, and use ganglion run", clip.Quoted(strings.Join(repeated, ", ")))
	}
}
