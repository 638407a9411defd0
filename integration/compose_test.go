package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestImagesOfAComposeFileWithEightServicesRunOnThreeHosts applies a Compose file of eight services to three hosts. No host can
// give a copy its own network, so the services reach each other by the addresses that replace their names.
func TestImagesOfAComposeFileWithEightServicesRunOnThreeHosts(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 3)
	first := r.Hosts[0]
	registry := images.StartRegistry(t, images.RegistryOptions{Netns: filepath.Base(first.Netns())})
	for _, name := range []string{"postgres", "nginx", "redis", "s6"} {
		registry.Push(t, images.Archive(t, name), name+":1")
	}
	r.Start("--services", "forward")
	dir := filepath.Join(first.Dir, "shop")
	if err := os.CopyFS(dir, os.DirFS("testdata/shop")); err != nil {
		t.Fatal(err)
	}
	first.File("shop/.env", "REGISTRY="+registry.Addr+"\nDB_PASSWORD="+images.Password+"\n")
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := commandOn(context.Background(), first, "sh", "-c",
				"ganglion status; for app in migrate worker proxy; do ganglion logs --tail 10 shop-$app; done").CombinedOutput()
			t.Logf("%s", out)
		}
	})
	const script = `cd "$0"; ganglion image push shop-web <"$1"; DOCKER_CONFIG=$2 ganglion apply --accept host-network,ports.host_ip --timeout 5m compose.yaml`
	if out, err := commandOn(t.Context(), first, "sh", "-ec", script, dir, images.Archive(t, "static"), registry.DockerConfig).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	if st, err := status(first, "shop-migrate"); err != nil || st.Last == nil || st.Last.Outcome != topology.RunDone {
		t.Errorf("the migration has not succeeded: %v: %+v", err, st)
	}
	hosts := map[string]bool{}
	addrs := map[string]string{}
	for app, copies := range map[string]int{"proxy": 1, "web": 2, "worker": 1, "scheduler": 1, "admin": 1, "db": 1, "cache": 1} {
		st, _ := awaitReady(t, first, "shop-"+app, copies)
		for _, c := range st.Copies {
			hosts[c.Host] = true
			for _, port := range c.Ports {
				addrs[app] = net.JoinHostPort(c.Addr, strconv.Itoa(port))
			}
		}
	}
	if len(hosts) != 3 {
		t.Errorf("the services run on %v, want all three hosts", hosts)
	}
	awaitHits(t, first, "postgres", addrs["db"], 100000) // the rows of migrate
	awaitHits(t, first, "redis", addrs["cache"], 100000) // by worker, from a task of scheduler
	awaitHits(t, first, "s6", addrs["admin"], 0)
	rig.Await(t, func() error { return askThroughProxy(first, addrs["proxy"]) })
}

// awaitHits waits until an image at an address has counted more than the given hits.
func awaitHits(t *testing.T, from *rig.Host, image, addr string, hits int) {
	t.Helper()
	rig.Await(t, func() error {
		conn, err := from.Dial(t.Context(), "tcp", addr)
		if err != nil {
			return err
		}
		got, err := images.Ask(image, conn)
		if err == nil && got.Hits <= hits {
			err = fmt.Errorf("%s has %d hits, want more than %d", image, got.Hits, hits)
		}
		return err
	})
}

// askThroughProxy checks that a copy of web answers a request to the proxy, and knows the
// forwarder's address for db.
func askThroughProxy(from *rig.Host, addr string) error {
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: from.Dial, DisableKeepAlives: true}}
	resp, err := client.Get("http://" + addr + "/shop/")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	var got images.Answer
	if err != nil || json.Unmarshal(body, &got) != nil || !strings.Contains(got.Facts["env.DATABASE_URL"], "@127.") {
		return fmt.Errorf("the proxy answers %s: %s", resp.Status, body)
	}
	return nil
}
