package agent

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"runtime"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// TestLimitedTokenReachesThePackageOfAnotherAppOnlyWithItsContent: the list of processes shows a digest to every copy.
func TestLimitedTokenReachesThePackageOfAnotherAppOnlyWithItsContent(t *testing.T) {
	hosts := startMesh(t, 2)
	data, digest := makePackage(t, map[string]string{"run": "#!/bin/sh", ".env": "KEY=1"})
	hosts[0].push(t, data, digest)
	hosts[0].apply(t, packaged("theirs", 0, digest))
	owner := hosts[0].login(t, operatorToken("owner", topology.CanRead, "theirs")).at(t, hosts[1])
	limited := operatorToken("other", topology.CanWrite, "mine")
	limited.Unconfined = true // these hosts can give an image no network of its own
	other := hosts[0].login(t, limited).at(t, hosts[1])
	if has, err := owner.HasArtifact(t.Context(), digest); !has || err != nil {
		t.Errorf("the token of the app finds its package: %t, %v", has, err)
	}

	// An image of the token's own, which lists the package as its layer.
	wrapper, err := image.Image{Platforms: []image.Platform{{
		Arch: runtime.GOARCH, ID: digest, Layers: []image.Layer{{Digest: digest, Size: int64(len(data))}},
	}}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	wrapperDigest := fmt.Sprintf("sha256:%x", sha256.Sum256(wrapper))
	if err := other.PutArtifact(t.Context(), wrapperDigest, "wrapper", bytes.NewReader(wrapper), int64(len(wrapper))); err != nil {
		t.Fatal(err)
	}

	post := func(path string, body any) error { return other.Post(t.Context(), path, nil, body, nil) }
	declare := func(edit func(*intent.App)) error {
		app := sleeper("mine", 0)
		edit(&app)
		return post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{app}}})
	}
	asProgram := func(app *intent.App) { app.Run.Artifact = digest }
	for way, err := range map[string]error{
		"program":  declare(asProgram),
		"download": declare(func(app *intent.App) { app.Run.Artifact, app.Run.Digest = "https://example.com/p.tar", digest }),
		"source":   declare(func(app *intent.App) { app.Files = map[string]intent.File{"loot": {Source: digest}} }),
		"layer": declare(func(app *intent.App) {
			app.Run.Image, app.Run.Digest, app.Run.Layers = "wrapper:1", wrapperDigest, map[string][]string{runtime.GOARCH: {wrapperDigest}}
			app.Run.Network = "host"
		}),
		"named image":  post("/v1/images", api.ImageName{Name: "wrapper:1", Digest: wrapperDigest}),
		"live program": post("/v1/live/mine", api.LiveRequest{Binaries: map[string]string{runtime.GOARCH: digest}}),
	} {
		if api.CodeOf(err) != api.CodeDenied || !bytes.Contains([]byte(err.Error()), []byte("use package")) {
			t.Errorf("as a %s: %v", way, err)
		}
	}
	for _, path := range []string{"/v1/artifacts/" + digest, "/v1/artifacts/" + digest + "/files", "/v1/images/" + digest} {
		if err := other.Get(t.Context(), path, nil, nil); api.CodeOf(err) != api.CodeNotFound {
			t.Errorf("GET %s: %v", path, err)
		}
	}

	// A client pushes a package that it does not find.
	if has, err := other.HasArtifact(t.Context(), digest); has || err != nil {
		t.Fatalf("the other token finds the package: %t, %v", has, err)
	}
	if err := other.PutArtifact(t.Context(), digest, "same", bytes.NewReader(data), int64(len(data))); err != nil {
		t.Fatal(err)
	}
	if err := declare(asProgram); err != nil {
		t.Errorf("after a push of the same content: %v", err)
	}
}
