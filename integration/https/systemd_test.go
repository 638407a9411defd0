//go:build linux

package https

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestIngressUnderSystemd(t *testing.T) {
	t.Parallel()
	h := nspawn.Boot(t, nspawn.Options{})
	sh := func(script string) string { t.Helper(); return h.MustRun(t, "sh", "-ec", script) }
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := h.Run(context.Background(), "journalctl", "--no-pager", "-n", "60", "-o", "short-precise")
			t.Logf("journal (the end):\n%s", out)
		}
	})
	self, _ := os.Executable()
	pair, roots := selfSigned(t, "web.test")
	app := strings.Replace(webApp(t, "web", "hello", route("web.test", "web-tls")), rig.Public(t, self), "/usr/bin/web", 1)
	h.CopyIn(t, rig.Binary(t), "/usr/bin/ganglion", 0o755)
	h.CopyIn(t, self, "/usr/bin/web", 0o755)
	if err := errors.Join(os.WriteFile(h.Path("/root/pair.pem"), []byte(pair), 0o600), os.WriteFile(h.Path("/root/web.hcl"), []byte(app), 0o600)); err != nil {
		t.Fatal(err)
	}
	startAgent := func() {
		sh("systemd-run --quiet --collect --unit=ganglion -p Type=notify -p KillMode=process /usr/bin/ganglion agent --init --advertise 127.0.0.1")
		waittest.For(t, "the mesh", func() error { _, err := h.Run(t.Context(), "ganglion", "mesh"); return err })
	}
	pids := func() (found []int) {
		out, _ := h.Run(t.Context(), "pgrep", "-f", "ganglion ingress") // fails if there is none
		for _, field := range strings.Fields(string(out)) {
			pid, _ := strconv.Atoi(field)
			found = append(found, pid)
		}
		return found
	}
	client := func() *http.Client {
		c := browser(nil, "", roots)
		c.Transport.(*http.Transport).DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return rig.DialIn(ctx, "/run/netns/"+h.Netns, network, "127.0.0.1:443")
		}
		return c
	}
	startAgent()
	sh("ganglion secret set web-tls </root/pair.pem; ganglion apply /root/web.hcl")
	awaitAnswer(t, client(), siteURL, "hello")
	pid := awaitIngress(t, pids, 0)

	t.Log("PID 1 restarts the process without an agent, also in a hard freeze")
	sh("ganglion freeze --hard")
	waittest.Until(t, "the freeze", func() bool { return strings.Contains(sh("systemctl show -p Restart 'ganglion-web-*'"), "Restart=no") })
	sh("systemctl stop ganglion; kill -KILL " + strconv.Itoa(pid))
	pid = awaitIngress(t, pids, pid)
	t.Log(awaitAnswer(t, client(), siteURL, "hello"))

	t.Log("an upgrade")
	stop := steadyPosts(t, client)
	sh("cd /usr/bin; cp -p ganglion next; mv next ganglion")
	startAgent()
	awaitIngress(t, pids, pid)
	stop()
	waittest.Until(t, "the log in the journal", func() bool { return strings.Contains(sh("journalctl -t _ingress"), "the ingress listens") })

	sh("ganglion thaw; ganglion delete web --yes")
	waittest.For(t, "the end of the ingress", func() error {
		if left := sh("systemctl list-units --all --plain --no-legend '*_ingress*'; find /run /var/lib -name '*_ingress*'"); strings.TrimSpace(left) != "" {
			return errors.New(left)
		}
		return nil
	})
}
