package agent

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/url"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// layerWith returns a layer with executable files that all hold the account of the user app.
func layerWith(t *testing.T, names ...string) []byte {
	t.Helper()
	const content = "app:x:7:7::/:/bin/sh\n"
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range names {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}); err != nil {
			t.Fatal(err)
		}
		w.Write([]byte(content))
	}
	w.Close()
	return b.Bytes()
}

// store puts a package on this host only, and returns its digest.
func (h *host) store(t *testing.T, data []byte) string {
	t.Helper()
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256(data))
	if err := h.PutArtifact(t.Context(), digest, "", bytes.NewReader(data), int64(len(data))); err != nil {
		t.Fatal(err)
	}
	return digest
}

// storeImage puts an image of one layer on this host only, and returns an app of it without copies.
func (h *host) storeImage(t *testing.T, name string, layer []byte) intent.App {
	t.Helper()
	im := image.Image{Platforms: []image.Platform{{
		Arch: runtime.GOARCH, Config: image.Config{Cmd: []string{"/bin/shop"}}, Layers: []image.Layer{{Digest: h.store(t, layer), Size: int64(len(layer))}},
	}}}
	content, err := im.Encode()
	if err != nil {
		t.Fatal(err)
	}
	run := intent.Run{Image: name + ":1", Digest: h.store(t, content), Layers: im.Layers(), Network: intent.NetworkHost}
	return intent.App{Name: name, Count: new(0), Run: run}
}

func checkImage(t *testing.T, c *wire.Client, app intent.App) error {
	t.Helper()
	for {
		var out api.ImageChecked
		if err := c.Post(t.Context(), "/v1/images/"+app.Run.Digest+"/check", nil, api.ImageCheck{Apps: []intent.App{app}}, &out); err != nil || out.Waiting == "" {
			return err
		} else if out.Stuck {
			t.Fatal(out.Waiting)
		}
	}
}

func failsWith(t *testing.T, err error, code api.Code, text string) {
	t.Helper()
	if err == nil || api.CodeOf(err) != code || !strings.Contains(err.Error(), text) {
		t.Errorf("%v; want %s and %q", err, code, text)
	}
}

// TestImagesAreDistributedAcrossHosts shares a leader and a host that is no voter between its subtests.
func TestImagesAreDistributedAcrossHosts(t *testing.T) {
	t.Parallel()
	hosts := startMesh(t, 2)
	leader, h := hosts[0], hosts[1]
	t.Run("names", func(t *testing.T) { imageNames(t, leader, h) })
	t.Run("checks", func(t *testing.T) { imageChecks(t, leader, h) })
	t.Run("an operator of one app", func(t *testing.T) { imagesOfOneApp(t, leader) })
	t.Run("signatures", func(t *testing.T) { signedImage(t, h) })
}

// imageNames: a name makes the voter fetch and keep all of an image. Its slashes survive forwarding.
func imageNames(t *testing.T, leader, h *host) {
	const name = "registry.example.org:5000/team/shop:1"
	run := h.storeImage(t, "shop", layerWith(t, "bin/named")).Run
	layer := run.Layers[runtime.GOARCH][0]
	give := func(name, digest string) error {
		return h.Post(t.Context(), "/v1/images", nil, api.ImageName{Name: name, Digest: digest}, nil)
	}
	failsWith(t, give("Shop!", run.Digest), api.CodeInvalid, "want a name")
	failsWith(t, give(name, noPackage), api.CodeNotFound, "push it again")
	failsWith(t, give(name, layer), api.CodeInvalid, "not an image")
	if err := give(name, run.Digest); err != nil {
		t.Fatal(err)
	}
	var got api.Images
	want := []api.Image{{Name: name, Digest: run.Digest, Architectures: []string{runtime.GOARCH}}}
	if err := h.Get(t.Context(), "/v1/images", nil, &got); err != nil || got.Hosts != 2 || !reflect.DeepEqual(got.Images, want) {
		t.Errorf("%+v, %v", got, err)
	}
	waittest.For(t, "the voter keeps the image and its layer", func() error {
		var list []api.LocalArtifact
		err := leader.Get(t.Context(), "/v1/local/artifacts", nil, &list)
		if err == nil && (len(list) != 2 || !list[0].Pinned || !list[1].Pinned) {
			err = fmt.Errorf("%+v", list)
		}
		return err
	})
	failsWith(t, h.Delete(t.Context(), "/v1/artifacts/"+layer, nil), api.CodeRejected, "image remove "+name)
	if err := h.Delete(t.Context(), "/v1/images/"+url.PathEscape(name), nil); err != nil {
		t.Fatal(err)
	}
	failsWith(t, h.Delete(t.Context(), "/v1/images/"+url.PathEscape(name), nil), api.CodeNotFound, name)
	if err := h.Delete(t.Context(), "/v1/artifacts/"+layer, nil); err != nil {
		t.Fatal(err)
	}
}

// imageChecks: a host checks an image that another host has. A refusal names the field and the reason.
func imageChecks(t *testing.T, leader, h *host) {
	good := leader.storeImage(t, "shop", layerWith(t, "bin/shop", "etc/passwd"))
	good.Run.User = "app"
	if err := checkImage(t, h.Client, good); err != nil {
		t.Error(err)
	}
	for text, change := range map[string]func(*intent.App){
		`app.shop.run.user: the image has no user "ann"`:            func(a *intent.App) { a.Run.User = "ann" },
		`app.shop.run.command: the image has no program "/bin/web"`: func(a *intent.App) { a.Run.Command = []string{"/bin/web"} },
		`app.shop.run.dir: "/bin/shop" is not a directory`:          func(a *intent.App) { a.Run.Dir = "/bin/shop" },
	} {
		app := good
		change(&app)
		failsWith(t, checkImage(t, h.Client, app), api.CodeInvalid, text)
	}
	failsWith(t, checkImage(t, h.Client, h.storeImage(t, "shop", layerWith(t, "../outside"))), api.CodeInvalid, "../outside")
	failsWith(t, checkImage(t, h.Client, h.storeImage(t, "shop", bytes.Repeat([]byte("no tar"), 200))), api.CodeInvalid, "layer")
	for name, want := range map[string]bool{"inside": true, "../outside": false} {
		layer := spec.ImageLayers(h.storeImage(t, "shop", layerWith(t, name)).Run.Layers)[0]
		if err := h.Post(t.Context(), "/v1/images/"+layer+"/check", nil, api.ImageCheck{Layer: true}, nil); (err == nil) != want {
			t.Errorf("a layer with %s: %v", name, err)
		}
	}
	good.Run.Layers = nil
	failsWith(t, h.tryApply(t, good), api.CodeInvalid, "app.shop.run.image")
}

// imagesOfOneApp: such an operator deploys an image, and sees no image of another app.
func imagesOfOneApp(t *testing.T, h *host) {
	web, db := h.storeImage(t, "web", layerWith(t, "bin/shop")), h.storeImage(t, "db", layerWith(t, "bin/db"))
	h.apply(t, db)
	ann := h.login(t, unconfinedToken("ann", "web")).at(t, h)
	if err := checkImage(t, ann, web); err != nil {
		t.Error(err)
	}
	if err := ann.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{web}}}, nil); err != nil {
		t.Fatal(err)
	}
	var got api.Images
	if err := ann.Get(t.Context(), "/v1/images", nil, &got); err != nil || len(got.Images) != 1 || got.Images[0].App != "web" {
		t.Errorf("%+v, %v", got, err)
	}
	if err := h.Post(t.Context(), "/v1/images", nil, api.ImageName{Name: "db:1", Digest: db.Run.Digest}, nil); err != nil {
		t.Error(err)
	}
	failsWith(t, ann.Post(t.Context(), "/v1/images", nil, api.ImageName{Name: "db:1", Digest: web.Run.Digest}, nil), api.CodeDenied, "other rights")
	failsWith(t, ann.Delete(t.Context(), "/v1/images/db:1", nil), api.CodeDenied, "other rights")
	if err := ann.Post(t.Context(), "/v1/images", nil, api.ImageName{Name: "web:1", Digest: web.Run.Digest}, nil); err != nil {
		t.Error(err)
	}
	if err := h.Delete(t.Context(), "/v1/images/db:1", nil); err != nil {
		t.Error(err)
	}
	failsWith(t, h.Delete(t.Context(), "/v1/artifacts/"+db.Run.Layers[runtime.GOARCH][0], nil), api.CodeRejected, "app db names it")
}

func signedImage(t *testing.T, h *host) {
	app, key := h.storeImage(t, "signed", layerWith(t, "bin/signed")), newMinisign(t)
	h.trustKey(t, "release", key.public)
	if err := h.Post(t.Context(), "/v1/signing", nil, api.SigningRequest{Required: true}, nil); err != nil {
		t.Fatal(err)
	}
	failsWith(t, h.tryApply(t, app), api.CodeRejected, "artifact sign "+app.Run.Digest)
	if _, err := h.bring(t, app.Run.Digest, key.sign([]byte(app.Run.Digest+"\n"))); err != nil {
		t.Fatal(err)
	}
	h.apply(t, app)
}

// An app's next version may be an image that the host of its present copy cannot run. That host
// would fetch all layers, and try to unpack them again and again.
func TestOnlyHostsThatRunImagesPrefetchThem(t *testing.T) {
	layer := "sha256:" + strings.Repeat("1", 64)
	assigned := state.HostAssignments{Packages: []state.Package{
		{Artifact: noPackage, Kind: state.PackageImage, Next: true}, {Artifact: layer, Kind: state.PackageLayer},
	}}
	for runs, want := range map[bool][]packages.Ref{true: {{Digest: artifact.Digest(noPackage), Image: true}}, false: nil} {
		w := packages.DesiredPackages{Pinned: map[artifact.Digest]bool{}}
		(&packageCache{runsImages: runs}).addAssignedPackages(&w, assigned)
		if !slices.Equal(w.Unpacked, want) || !w.Pinned[artifact.Digest(layer)] {
			t.Errorf("runs images: %v: %+v", runs, w)
		}
	}
}
