package integration

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestImagesDeployedWithAConfinedTokenGetNoHostPrivileges deploys a Compose project with a confined token, as a pipeline does,
// and then asks for rights on the host.
func TestImagesDeployedWithAConfinedTokenGetNoHostPrivileges(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]
	token := strings.TrimSpace(h.Must("token", "create", "--role", "operator", "--can", "write", "--set", "shop", "--name", "ci"))
	pipeline := func(script, want string, succeeds bool) {
		t.Helper()
		const enter = `cd "$0"; export HOME=$0 XDG_CONFIG_HOME= GANGLION_ADDR=https://$1:7947 GANGLION_BUILDER=none; `
		out, err := commandOn(t.Context(), h, "sh", "-ec", enter+script, h.Dir, h.Addr, token, images.Archive(t, "nginx")).CombinedOutput()
		if (err == nil) != succeeds || !strings.Contains(string(out), want) {
			t.Fatalf("%s: %v, want %q in\n%s", script, err, want, out)
		}
	}
	project := func(more string) {
		h.File("compose.yaml", "name: shop\nsecrets: {key: {file: key.txt}}\nservices:\n"+
			"  web:\n    image: shop/web:1\n    ports: [\"8080:80\"]\n    secrets: [key]\n"+more)
	}
	const apply = "ganglion apply --timeout 5m compose.yaml"
	h.File("key.txt", "sesame")
	project("")
	pipeline(`ganglion login "$1" --token "$2"`, "may write set shop (confined)", true)
	pipeline(`ganglion image push shop/web:1 <"$3"; `+apply, "shop-web", true)
	rig.Await(t, func() error { return answersHTTP(h, "http://"+h.Addr+":8080/") })
	pipeline("ganglion exec shop-web -- cat /run/secrets/key", "sesame", true)

	for more, field := range map[string]string{
		"    privileged: true\n":                 "run.privileged",
		"    cap_add: [SYS_ADMIN]\n":             "run.capabilities",
		"    volumes: [\"/srv/others:/host\"]\n": "mounts./host",
	} {
		project(more)
		pipeline(apply, "app.shop-web."+field, false)
	}
	root := h.File("root.hcl", "app \"shop-cron\" {\n  run {\n    command = [\"sleep\", \"1000\"]\n    user = \"root\"\n  }\n}\n")
	pipeline("ganglion apply --set shop root.hcl", "app.shop-cron.run.user", false)
	h.Must("apply", "--set", "shop", root)
	pipeline("ganglion exec shop-cron -- id", "but not app shop-cron", false)
	h.Must("delete", "--yes", "shop-cron")
	h.File("job.hcl", sleepers("shop-job", 1))
	pipeline("ganglion apply --set shop job.hcl; ganglion delete --yes shop-job", "shop-job", true)

	// The pipeline's name for an image does not hold for the apps of others.
	other := h.File("other.hcl", "app \"other\" {\n  run {\n    image = \"shop/web:1\"\n    build { context = \".\" }\n  }\n}\n")
	if out, err := commandOn(t.Context(), h, "env", "GANGLION_BUILDER=none", "ganglion", "apply", other).CombinedOutput(); err == nil ||
		!strings.Contains(string(out), "elsewhere and push it") {
		t.Errorf("another app with the pipeline's image: %v\n%s", err, out)
	}
	pipeline("ganglion delete --yes shop; ganglion image remove shop/web:1", "shop-web", true)
	if st, err := status(h, "shop-web"); err == nil {
		t.Errorf("the app stays: %+v", st)
	}
}

func answersHTTP(from *rig.Host, url string) error {
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: from.Dial, DisableKeepAlives: true}}
	resp, err := client.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s: %.200s", url, resp.Status, body)
	}
	return nil
}
