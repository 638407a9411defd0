//go:build linux

package peers

import (
	"fmt"
	"strings"
)

// swarm is Debian's dockerd with three managers. Its routing mesh and virtual addresses need IPVS,
// which not every kernel has, so it uses ports in host mode and DNS round robin on an overlay.
type swarm struct{ *cluster }

const createService = "docker service create --quiet --network apps --endpoint-mode dnsrr"

func (s swarm) install(h *host) string {
	h.rewrite("docker dockerd docker-proxy containerd containerd-shim-runc-v2 runc")
	h.write("/etc/docker/daemon.json", fmt.Sprintf(`{"storage-driver": "overlay2", "insecure-registries": [%q]}`, s.registry))
	return "docker"
}

func (s swarm) join() {
	token := s.via.sh("docker swarm init --advertise-addr %s >/dev/null; docker swarm join-token --quiet manager", s.via.link.Addr)
	for _, h := range s.hosts[1:] {
		h.sh("docker swarm join --advertise-addr %s --token %s %s", h.link.Addr, token, s.via.link.Addr)
	}
}

func (s swarm) nodes() string {
	return s.via.try("docker", "node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}").out
}

func (s swarm) whole() bool {
	nodes := s.nodes()
	return strings.Count(nodes, " Ready Leader")+strings.Count(nodes, " Ready Reachable") == hostCount
}

func (s swarm) leads(h *host) bool { return strings.Contains(s.nodes(), h.Name+" Ready Leader") }

func (s swarm) startRelays() {
	s.via.sh("docker network create --driver overlay apps")
	s.via.sh(createService+" --detach --name relay --mode global --env ALL_COPIES=tasks.web. --publish mode=host,published=%d,target=8080 %s",
		relayPort, s.image(relay))
}

func (s swarm) deploy(version tag, _ order) []string {
	if version == firstWeb {
		return strings.Fields(fmt.Sprintf(createService+" --name web --replicas %d %s", hostCount, s.image(version)))
	}
	return []string{"docker", "service", "update", "--quiet", "--image", s.image(version), "web"}
}

func (s swarm) scale(count int) { s.via.sh("docker service scale --detach web=%d", count) }

func (swarm) status() []string { return []string{"docker", "service", "ps", "web"} }

func (swarm) overlayPort() int { return 4789 }
