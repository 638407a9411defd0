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

// curl on h2 stands for a balancer, and on the neighbour for a client in the office.
func TestIngressBehindABalancer(t *testing.T) {
	t.Parallel()
	image := images.Archive(t, "static")
	h1, h2, lan := besideALAN(t)
	h1.IP("addr", "add", "203.0.113.1/32", "dev", "eth0")
	file := h1.File("web.hcl", fmt.Sprintf(`ingress {
  hosts               = ["h1"]
  https_port          = 8443
  public_port         = 443
  trusted_proxies     = [%q]
  proxy_protocol      = true
  health_path         = "/up"
  default_certificate = "shop.test.internal"
  access_log          = true
}
`, h2.Addr)+serverApp("web", image, "host", ":9090", fmt.Sprintf(`route "shop.test.internal" { sticky = true }
  route "web.test.internal" {}
  route "www.test.internal" { redirect = "shop.test.internal" }
  route "office.test.internal" { clients = [%q] }`, lan.Addr)))
	out, warnings, code := h1.CLI("apply", file)
	if code != 0 || strings.Contains(out, "internal:8443") {
		t.Fatalf("apply: exit %d\n%s%s", code, out, warnings)
	}
	if !strings.Contains(warnings, "web.test.internal leads to the service address of web") {
		t.Errorf("apply does not warn of a route with the name of a service:\n%s", warnings)
	}
	h1.Must("plan", file)                                          // nothing would change
	plain, secure := "http://"+h1.Addr, "https://"+h1.Addr+":8443" // an address gives no SNI
	for _, c := range []struct {
		from            *rig.Host
		name, url, want string
	}{
		{h2, h1.Addr, plain + "/up", " 200"},
		{h2, h1.Addr, secure + "/up", " 200"},
		{h2, h1.Addr, plain + "/", " 421"},
		{h2, "shop.test.internal", secure + "/health?token=secret", "set-cookie: ganglion-"},
		{lan, "shop.test.internal", plain + "/a", "Location: https://shop.test.internal/a\r"},
		{lan, "www.test.internal", secure + "/a?b", "location: https://shop.test.internal/a?b\r"},
		{lan, "office.test.internal", secure + "/health", " 200"},
		{h2, "office.test.internal", secure + "/health", " 403"},
		{h1, "shop.test.internal", "https://203.0.113.1:8443/health", " 403"}, // from a public address
	} {
		args := []string{"-q", "-sSik", "--noproxy", "*", "-H", "Host: " + c.name, c.url}
		if c.from == h2 {
			args = append(args, "--haproxy-protocol")
		}
		rig.Await(t, func() error {
			if out, _ := c.from.Run("curl", args...); !strings.Contains(out, c.want) {
				return fmt.Errorf("curl %s: want %q in\n%s", args, c.want, out)
			}
			return nil
		})
	}
	logs, _ := filepath.Glob(filepath.Join(h1.DataDir(), "output/_ingress/*/stderr.log"))
	rig.Await(t, func() error {
		text, _ := os.ReadFile(logs[0])
		if want := "client=" + h2.Addr + " method=GET host=office.test.internal path=/health status=403"; !strings.Contains(string(text), want) ||
			strings.Contains(string(text), "secret") {
			return fmt.Errorf("want %q and no query in the log:\n%s", want, text)
		}
		return nil
	})
}
