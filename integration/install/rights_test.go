//go:build linux

package install

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

const (
	pipelineProject = `name: shop
secrets: {key: {file: key.txt}}
services:
  web:
    image: shop/web:1
    ports: ["8080:80"]
    secrets: [key]
    deploy: {mode: global}
    x-ganglion: {place: {workers: true}}
`
	pipelineProgram = `app "shop-cron" {
  per_host = true
  run { command = ["sleep", "86422"] }
  update { healthy_for = "200ms" }
}
`
)

// TestConfinedTokenDeploysUnprivilegedAppsToAVoterAndAWorker has a pipeline with a confined token deploy to a voter and a worker, both
// with the package. Then it upgrades both.
func TestConfinedTokenDeploysUnprivilegedAppsToAVoterAndAWorker(t *testing.T) {
	t.Parallel()
	opt := nspawn.Options{Disk: "/var/lib/ganglion"}
	voter, worker := bootWith(t, opt, "voter", "10.88.5.1"), bootWith(t, opt, "worker", "10.88.5.2")
	wire(t, voter, worker)
	both := []*host{voter, worker}
	for _, h := range both {
		h.write(configFile, "allow_upgrade = true\n", 0o640)
		h.CopyIn(t, build(t, oldVersion, "deb"), "/tmp/ganglion.deb", 0o644)
		h.must("sh", "-ec", "dpkg --force-confold --install /tmp/ganglion.deb </dev/null")
	}
	voter.must("ganglion", "init")
	rig.AllowPlainLink(voter.command)
	worker.must("ganglion", "join", voter.addr, "--token", voter.must("ganglion", "token", "create", "--role", "worker"))
	voter.hostsAlive(2)

	// The pipeline is a plain user on the worker.
	worker.must("useradd", "--create-home", "ci")
	worker.CopyIn(t, images.Archive(t, "nginx"), "/home/ci/web.tar", 0o644)
	for name, text := range map[string]string{"compose.yaml": pipelineProject, "key.txt": "sesame", "cron.hcl": pipelineProgram} {
		worker.write("/home/ci/"+name, text, 0o644)
	}
	deploy := func(script string) string {
		t.Helper()
		out, err := worker.Run(t.Context(), "runuser", "-l", "ci", "-c", "export GANGLION_ADDR=https://"+voter.addr+":7947; set -e; exec 2>&1; "+script)
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return string(out)
	}
	deploy("ganglion login " + voter.addr + " --token " +
		voter.must("ganglion", "token", "create", "--role", "operator", "--can", "write", "--set", "shop"))
	deploy("ganglion image push shop/web:1 <web.tar; ganglion apply --timeout 5m compose.yaml; ganglion apply --set shop cron.hcl")
	serves := func() {
		t.Helper()
		for i, h := range both {
			h.await(func() error {
				_, err := h.try("python3", "-c", "import sys, urllib.request as r; r.urlopen(sys.argv[1], timeout=10)", "http://"+both[1-i].addr+":8080/")
				return err
			})
		}
	}
	serves()
	copiesOf := func(app string) []topology.CopyStatus {
		t.Helper()
		hosts := voter.ready(app, 2)
		st, err := voter.status(app)
		if err != nil || len(hosts) != 2 {
			t.Fatalf("%s does not run on both hosts: %+v, %v", app, st.Copies, err)
		}
		return st.Copies
	}
	for _, c := range copiesOf("shop-web") {
		if got := deploy("ganglion exec " + c.ID + " -- cat /run/secrets/key"); !strings.Contains(got, "sesame") {
			t.Errorf("%s has the secret %q", c.ID, got)
		}
	}
	for _, c := range copiesOf("shop-cron") {
		for _, try := range []string{"ls /var/lib/ganglion/identity", "ganglion hosts", "touch /etc/x"} {
			if out := deploy("ganglion exec " + c.ID + " -- sh -c '" + try + " || echo refused'"); !strings.Contains(out, "refused") {
				t.Errorf("%s may %s:\n%s", c.ID, try, out)
			}
		}
	}

	before := map[*host]map[string]int{}
	for _, h := range both {
		before[h] = h.units("shop")
	}
	voter.CopyIn(t, build(t, newVersion, "deb"), "/root/new.deb", 0o644)
	(&shop{T: t, admin: voter}).ganglion("upgrade", "--yes", "/root/new.deb")
	for _, h := range both {
		if runs := h.must(fmt.Sprintf("/proc/%d/exe", h.agent()), "version"); !strings.Contains(runs, "v"+newVersion+" ") {
			t.Errorf("%s runs %q", h.Name, runs)
		}
		if now := h.units("shop"); len(now) < 2 || !maps.Equal(now, before[h]) {
			t.Errorf("%s: the copies were %v and are %v", h.Name, before[h], now)
		}
	}
	serves()
	if out, err := worker.try("ganglion", "token", "create"); err == nil || !strings.Contains(err.Error(), "is a worker") {
		t.Errorf("root of the upgraded worker makes a token: %s, %v", out, err)
	}

	deploy("ganglion delete --yes shop")
	for _, h := range both {
		h.await(func() error {
			if left := h.running("nginx|sleep 86422"); left != "" {
				return errors.New(left)
			}
			return nil
		})
	}
}
