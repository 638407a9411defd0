//go:build linux

package install

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

func TestBuildReleases(t *testing.T) { rig.Released(t, rig.LastRelease) }

// TestUpgradeKeepsOpenWhatTheLastReleaseOpenedAndNamesIt upgrades a mesh host by host, under apps and a token that rely
// on the defaults of the last release.
func TestUpgradeKeepsOpenWhatTheLastReleaseOpenedAndNamesIt(t *testing.T) {
	t.Parallel()
	nspawn.Prepare(t, nspawn.Options{})
	released, deb := rig.Released(t, rig.LastRelease), build(t, oldVersion, "deb")
	e := bootExposure(t, "upgrade", "systemd", func(h *host) {
		h.must("dpkg-divert", "--local", "--no-rename", "--add", "/usr/bin/ganglion")
		h.CopyIn(t, released, "/usr/bin/ganglion", 0o755)
		h.installDeb(deb)
	})

	const apply = "ganglion apply --timeout 5m apps --var-file values"
	e.checkOut()
	e.mustScript("rm -r apps/site/.git; " + apply) // without .git, a package is another version
	pipeline := e.logIn("ci", "--name", "ci", "--can", "write", "--app", "tool")
	e.hosts[2].write("/home/ci/app.hcl", fmt.Sprintf(toolApp, "tool", `user = "root"`), 0o644)
	port := e.copyOf("site").Ports["http"]

	before := map[*host]map[string]int{} // without _ingress, which hands its ports to a successor
	unchanged := func(after string) {
		t.Helper()
		e.expectOpen("tcp", e.admin, port, e.from(publicV4), e.from(publicV6))
		e.expectOpen("tcp", e.hosts[1], exposedPort, e.from(publicV4))
		e.expectStatus(http.StatusOK, "https://grafana.main.internal", publicV4)
		for h, units := range before {
			if now := h.units("[a-z]*"); len(now) == 0 || !maps.Equal(now, units) {
				t.Errorf("after %s, the copies of %s were %v and are %v", after, h.addr, units, now)
			}
		}
	}
	deployAsToken := func() {
		t.Helper()
		if out, err := pipeline.run("ganglion apply app.hcl >&2 && ganglion exec tool -- id -u"); err != nil || !strings.HasSuffix(out, "\n0") {
			t.Errorf("the token does not run its app as root: %s: %v", out, err)
		}
	}
	deployAsToken()
	for _, h := range e.all() {
		before[h] = h.units("[a-z]*")
	}
	unchanged("the first apply")

	for _, h := range []*host{e.hosts[1], e.hosts[2], e.admin, e.worker} {
		h.must("dpkg-divert", "--local", "--no-rename", "--remove", "/usr/bin/ganglion")
		h.installDeb(deb)
		h.await(func() error {
			runs, err := h.try(fmt.Sprintf("/proc/%s/exe", h.property("ganglion.service", "MainPID")), "version")
			return errorIf(!strings.Contains(runs, "v"+oldVersion+" "), fmt.Sprint("the agent is ", runs, err))
		})
		e.admin.hostsAlive(4)
		unchanged("the upgrade of " + h.addr)
	}

	e.admin.await(func() error { return lacksKeptOpen(e.mustScript("ganglion status --check -o json")) })
	if err := lacksKeptOpen(e.mustScript("ganglion status")); err != nil {
		t.Errorf("status: %v", err)
	}

	t.Log(e.mustScript(apply))
	deployAsToken()
	unchanged("an apply of the same files")
	e.findsAll("the package", e.ganglion("exec", "site", "--", "cat", ".env"), "marked-package-env")
}

// lacksKeptOpen returns an error unless a text names all that the upgrade has kept open, each with its remedy.
func lacksKeptOpen(text string) error {
	var missing []string
	for _, trouble := range []string{
		`http.* of site admits? every client`, `grafana.main.internal of site answers every client`, `Add clients = `,
		`image of gallery listens at`, `Add network = `,
		`Token \w+ of ci is not confined`, `Create another token`,
		`may get the secrets and volumes of vault`, `set workers = true`,
	} {
		if !regexp.MustCompile(trouble).MatchString(text) {
			missing = append(missing, trouble)
		}
	}
	return errorIf(missing != nil, fmt.Sprintf("%q are not in:\n%s", missing, text))
}
