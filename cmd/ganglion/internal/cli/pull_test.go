package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// movedRegistry serves the tags db:1 and web:1, and counts the requests.
func movedRegistry(t *testing.T) (addr string, asked *atomic.Int64) {
	for _, variable := range []string{"HOME", "DOCKER_CONFIG", "XDG_CACHE_HOME"} {
		t.Setenv(variable, t.TempDir())
	}
	asked, store := new(atomic.Int64), registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		store.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	addr = server.Listener.Addr().String()
	for repo, config := range map[string]string{"db": `{"Volumes": {"/data": {}}}`, "web": `{}`} {
		p := image.Platform{Arch: "amd64"}
		if err := json.Unmarshal([]byte(config), &p.Config); err != nil {
			t.Fatal(err)
		}
		archive := savedImage(t, []image.Platform{p})
		im, err := tarball.Image(func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(archive)), nil }, nil)
		if err != nil {
			t.Fatal(err)
		}
		tag, _ := name.NewTag(addr + "/" + repo + ":1")
		if err := remote.Write(tag, im); err != nil {
			t.Fatal(err)
		}
	}
	return addr, asked
}

// Both tags have moved. Only the image of db has a volume, and cron runs that image without writing to it.
func TestPullHandlesUpdatedImageTags(t *testing.T) {
	addr, asked := movedRegistry(t)
	const question, warning = "Upgrade?", "may migrate the data of shop-db; the present image stays. To upgrade, add --pull db,cron"
	var history []api.AppVersion // the images of earlier cases were rolled back, and an apply tries them again
	for _, c := range []struct {
		keys, flags, answer string // keys are those of all services; an answer needs a terminal
		upgraded, says      string
	}{
		{upgraded: "web", says: warning},
		{flags: "--pull db,cron", upgraded: "db cron"},
		{answer: "y\n", upgraded: "db cron web", says: question},
		{answer: "\n", upgraded: "web", says: question},
		{answer: "n\n", flags: "--yes", upgraded: "web", says: warning},
		{answer: "n\n", keys: "pull_policy: always", upgraded: "db cron web"},
		{answer: "y\n", keys: "pull_policy: if_not_present"},
		{keys: "pull_policy: never"},
		{answer: "n\n", keys: "pull_policy: never", flags: "--pull db", upgraded: "db"},
		{flags: "--pull shop-web,cron", upgraded: "cron web"},
		{flags: "--pull missing"},
		{keys: "pull_policy: missing", flags: "--pull always", upgraded: "db cron web"},
		{flags: "--pull bd", says: "--pull bd: no service"},
		{keys: "pull_policy: never}, new: {image: " + addr + "/other:1, pull_policy: never", says: "add --pull new"},
	} {
		mesh, file := api.Images{Architectures: []string{"amd64"}}, "name: shop\nservices: {"
		for i, service := range []string{"db", "cron", "web"} {
			ref, keys := addr+"/"+strings.Replace(service, "cron", "db", 1)+":1", c.keys
			mesh.Images = append(mesh.Images, api.Image{Name: ref, Digest: sumOf("old"), App: "shop-" + service})
			if i > 0 {
				keys, _, _ = strings.Cut(keys, "}")
			}
			if service == "cron" {
				keys = `volumes: ["d:/data:ro"], ` + keys
			}
			file += fmt.Sprintf("%s: {image: %q, %s}, ", service, ref, keys)
		}
		f := imageAgent(t, mesh)
		content, _ := image.Image{
			Platforms: []image.Platform{{Arch: "amd64", Layers: []image.Layer{{Digest: sumOf("")}}, Config: image.Config{Cmd: []string{"x"}}}},
		}.Encode()
		f.answer("GET /v1/images/{digest}", api.ImageContent{Image: content})
		f.answer("GET /v1/apps/{app}/history", history)
		asked.Store(0)
		path := writeFile(t, filepath.Join(t.TempDir(), "compose.yaml"), file+"}\nvolumes: {d: }\n")
		got := invocation{env: map[string]string{"GANGLION_ADDR": f.addr}, stdin: c.answer, asks: c.answer != ""}.run(t,
			append([]string{"apply", "--detach", path}, strings.Fields(c.flags)...)...)
		if !strings.Contains(got.errs, c.says) || c.says == "" && strings.Contains(got.errs, "migrate") {
			t.Errorf("%+v: %+v", c, got)
		}
		if refused := strings.Contains(c.says, "--pull") && c.says != warning; refused || got.code != 0 {
			if !refused || got.code == 0 {
				t.Errorf("%+v: %+v", c, got)
			}
			continue
		}
		var req api.ApplyRequest
		if _, body := f.request("/v1/apply"); json.Unmarshal(body, &req) != nil || strings.Contains(string(body), `"pull"`) {
			t.Fatalf("%+v: the mesh gets %s", c, body)
		}
		var upgraded []string
		for _, a := range req.Intents.Apps {
			if a.Run.Digest != sumOf("old") {
				upgraded = append(upgraded, a.Service)
				history = append(history, api.AppVersion{Digest: a.Run.Digest, Outcome: string(topology.OutcomeRolledBack)})
			}
		}
		if strings.Join(upgraded, " ") != c.upgraded || c.upgraded == "" && asked.Load() > 0 ||
			strings.Contains(got.out, "db:1 is now") != (c.upgraded != "" && c.upgraded != "web") {
			t.Errorf("%+v: upgraded %v after %d requests to the registry: %+v", c, upgraded, asked.Load(), got)
		}
	}
}
