//go:build linux

package peers

import (
	"fmt"
	"strings"
)

// nomad has a server and a client in the agent of each host, and runs its tasks with dockerd.
type nomad struct{ *cluster }

const nomadPort = 4646

// nomadConfig keeps the agent from asking the metadata services of clouds, Consul, Vault and its maker.
// A server that was lost needs retry_join to return, because the others forget it.
const nomadConfig = `data_dir = "/var/lib/nomad"
disable_update_check = true
advertise {
  http = %[1]q
  rpc  = %[1]q
  serf = %[1]q
}
consul {
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}
server {
  enabled          = true
  bootstrap_expect = %[2]d
  server_join { retry_join = [%[3]s] }
}
client {
  enabled           = true
  network_interface = "eth0"
  options = {
    "driver.allowlist"      = "docker"
    "fingerprint.allowlist" = "arch,cgroup,cpu,host,memory,network,nomad,signal,storage"
    "fingerprint.denylist"  = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
  }
}
`

const nomadUnit = `[Unit]
Wants=docker.service
After=docker.service

[Service]
Type=notify
Environment=CHECKPOINT_DISABLE=1
ExecStart=/usr/bin/nomad agent -config /etc/nomad.hcl
TasksMax=infinity
`

const nomadRelay = `job "relay" {
  type = "system"
  group "relay" {
    network {
      port "http" {
        static = %d
        to     = 8080
      }
    }
    task "relay" {
      driver = "docker"
      env { CATALOG = "${NOMAD_IP_http}:%d/v1/service/web?stale" }
      config {
        image = %q
        ports = ["http"]
      }
    }
  }
}`

const nomadWeb = `variable "count" { default = %d }
job "web" {
  group "web" {
    count = var.count
    %s
    network {
      port "http" { to = 8080 }
    }
    service {
      name     = "web"
      port     = "http"
      provider = "nomad"
      %s
    }
    task "web" {
      driver = "docker"
      config {
        image = %q
        ports = ["http"]
      }
    }
  }
}`

const nomadCheck = `check {
  type     = "http"
  path     = "/"
  interval = %q
  timeout  = %q
  check_restart { limit = %d }
}`

func (n nomad) install(h *host) string {
	swarm(n).install(h)
	h.CopyIn(n.b, *nomadBin, "/usr/bin/nomad", 0o755)
	h.rewrite("nomad")
	var servers []string
	for _, server := range n.hosts {
		servers = append(servers, fmt.Sprintf("%q", server.link.Addr))
	}
	h.write("/etc/nomad.hcl", fmt.Sprintf(nomadConfig, h.link.Addr, hostCount, strings.Join(servers, ", ")))
	h.write("/etc/systemd/system/nomad.service", nomadUnit)
	return "nomad"
}

func (n nomad) join() {
	n.via.sh("nomad server join %s %s", n.hosts[1].link.Addr, n.hosts[2].link.Addr)
}

func (n nomad) api(path string) string { return n.get(n.via, nomadPort, "/v1/"+path) }

func (n nomad) whole() bool {
	return strings.Count(n.api("operator/raft/configuration"), `"Voter":true`) == hostCount &&
		strings.Count(n.api("nodes"), `"Status":"ready"`) == hostCount
}

func (n nomad) leads(h *host) bool { return strings.Contains(n.api("status/leader"), h.link.Addr+":") }

func (n nomad) startRelays() {
	n.via.write("/root/relay.hcl", fmt.Sprintf(nomadRelay, relayPort, nomadPort, n.image(relay)))
	n.via.sh("nomad job run -detach /root/relay.hcl")
}

func (n nomad) deploy(version tag, _ order) []string {
	var spread, check string
	if version == checkedWeb {
		spread = `spread { attribute = "${node.unique.id}" }` // each fault needs a copy on each host
		check = fmt.Sprintf(nomadCheck, checkInterval, checkTimeout, checkFailures)
	}
	for _, h := range n.hosts { // any of them may scale it
		h.write("/root/web.hcl", fmt.Sprintf(nomadWeb, hostCount, spread, check, n.image(version)))
	}
	return []string{"nomad", "job", "run", "/root/web.hcl"}
}

// scale runs the job again, because Nomad refuses "job scale" during a deployment.
func (n nomad) scale(count int) { n.via.sh("nomad job run -detach -var count=%d /root/web.hcl", count) }

func (nomad) status() []string { return []string{"nomad", "job", "status", "web"} }

func (nomad) overlayPort() int { return 0 }
