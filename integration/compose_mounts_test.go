package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// dropsRoot is a service that starts as root and goes on as user 1000.
const dropsRoot = `image: site, network_mode: none, entrypoint: [gosu, "1000", sleep, "3600"], stop_grace_period: 10ms, restart: always`

// mountsProject is the project shop on a host.
type mountsProject struct {
	t *testing.T
	*rig.Host
}

// sh runs a script in the project's directory, and returns its output.
func (p mountsProject) sh(script string) string {
	p.t.Helper()
	out, err := commandOn(p.t.Context(), p.Host, "sh", "-ec", `umask 022; mkdir -p "$0"; cd "$0"; `+script,
		filepath.Join(p.Dir, "shop"), images.Archive(p.t, "nginx")).CombinedOutput()
	if err != nil {
		p.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// says runs a script as user 1000 beside the copy of an app.
func (p mountsProject) says(app, script, want string) {
	p.t.Helper()
	if got := strings.Join(strings.Fields(p.Must("exec", app, "--", "gosu", "1000", "sh", "-ec", script)), " "); got != want {
		p.t.Errorf("%s in %s:\n got %s\nwant %s", script, app, got, want)
	}
}

func TestWritableComposeMountsKeepOwnersModesAndWrittenFiles(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 2)
	p := mountsProject{t, r.Hosts[0]}
	r.Start("--host-paths", p.Dir+"/shop/dumps")
	p.sh(`ganglion image push site <"$1"
		mkdir -p site/uploads movies both dumps; mkdir -m 777 open
		echo 1 | tee site/theme site/uploads/1.jpg settings.json app.conf
		chown -R 1000:1001 site movies both dumps settings.json app.conf; chmod 750 movies; chmod 600 settings.json`)
	p.File("shop/compose.yaml", `x-ganglion: {update: {healthy_for: 100ms}}
volumes: {bare: }
services:
  web: {`+dropsRoot+`, depends_on: [early], volumes: [./both:/both,
    ./site:/site, ./movies:/data, ./open:/open, ./settings.json:/app/settings.json, "bare:/usr/share/nginx/html:nocopy"]}
  early: {`+dropsRoot+`, volumes: [./both:/usr/share/nginx/html]}
  plain: {`+dropsRoot+`, volumes: [./app.conf:/etc/app.conf]}
  dump: {`+dropsRoot+`, volumes: [{type: bind, source: ./dumps, target: /dumps, x-ganglion: {as: bind}}]}
`)
	p.sh("ganglion apply compose.yaml")
	const rights = "stat -c %u:%g:%a /site /site/theme /data /both /app/settings.json; stat -c %a /open; ls /usr/share/nginx/html /both"
	const wantRights = "1000:1001:755 1000:1001:644 1000:1001:750 1000:1001:755 1000:1001:600 777 /both: /usr/share/nginx/html:"
	p.says("shop-web", rights+"; echo mine | tee /site/uploads/2.jpg /data/a /open/a /app/settings.json", wantRights+" mine")
	p.says("shop-dump", "echo rows >/dumps/a.sql", "")
	if text, err := os.ReadFile(p.Dir + "/shop/dumps/a.sql"); string(text) != "rows\n" {
		t.Errorf("the bound directory has %q: %v", text, err)
	}

	const changed = `has changed its file "/etc/app.conf"`
	if out := p.sh("ganglion status shop-plain"); strings.Contains(out, changed) {
		t.Errorf("before a write:\n%s", out)
	}
	p.says("shop-plain", "echo mine >/etc/app.conf", "")
	rig.Await(t, func() error {
		if out := p.sh("ganglion status shop-plain"); !strings.Contains(out, changed) {
			return fmt.Errorf("after a write:\n%s", out)
		}
		return nil
	})

	other := r.Hosts[0]
	if st, _ := awaitReady(t, p.Host, "shop-plain", 1); st.Copies[0].Host == other.Name {
		other = r.Hosts[1]
	}
	p.Must("move", "--yes", "shop-plain", other.Name)
	awaitReady(t, p.Host, "shop-plain", 1)
	p.says("shop-plain", "echo again >>/etc/app.conf; cat /etc/app.conf", "mine again")

	// Root's fresh checkout is applied, and the app moves.
	p.sh(`rm -r site movies open both settings.json; mkdir site; echo 2 | tee site/theme settings.json; ganglion apply compose.yaml`)
	to := r.Hosts[0]
	if st, _ := awaitReady(t, p.Host, "shop-web", 1); st.Copies[0].Host == to.Name {
		to = r.Hosts[1]
	}
	p.Must("move", "--yes", "shop-web", to.Name)
	awaitReady(t, p.Host, "shop-web", 1)
	p.says("shop-web", rights+"; cat /site/theme /site/uploads/* /app/settings.json", wantRights+" 2 1 mine mine")
	if out := p.sh("ganglion cp shop-web:/app/settings.json saved; cat saved"); out != "mine\n" {
		t.Errorf("cp: %q", out)
	}
}
