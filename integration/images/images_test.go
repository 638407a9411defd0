//go:build linux

package images

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
)

// get returns the status and the body of a path in the repository team/static.
func get(t *testing.T, r *Registry, password, path string) (int, []byte) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+r.Addr+"/v2/team/static/"+path, nil)
	check(t, "make request", err)
	req.SetBasicAuth(r.User, password)
	req.Header["Accept"] = []string{dockerTypes.manifest, dockerTypes.index}
	resp, err := r.client.Do(req)
	check(t, "get "+path, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	check(t, "get "+path, err)
	return resp.StatusCode, body
}

// verify reads an image through fetch, holds its layers against its configuration, and returns
// the configuration.
func verify(t *testing.T, top []byte, fetch func(digest string) []byte) (config imageConfig) {
	t.Helper()
	var m manifest
	check(t, "decode manifest", json.Unmarshal(top, &m))
	check(t, "decode configuration", json.Unmarshal(fetch(m.Config.Digest), &config))
	if len(m.Layers) != len(config.RootFS.DiffIDs) || config.Run.User != "65534" {
		t.Fatalf("%d layers with the configuration %+v", len(m.Layers), config)
	}
	for i, layer := range m.Layers {
		z, err := gzip.NewReader(bytes.NewReader(fetch(layer.Digest)))
		check(t, "open layer", err)
		content, err := io.ReadAll(z)
		check(t, "read layer", err)
		if got := fmt.Sprintf("sha256:%x", sha256.Sum256(content)); got != config.RootFS.DiffIDs[i] {
			t.Errorf("layer %d is %s, want %s", i, got, config.RootFS.DiffIDs[i])
		}
	}
	return config
}

func TestFixtureRegistryServesImagesBehindAPassword(t *testing.T) {
	r := StartRegistry(t, RegistryOptions{})
	pull := func(path string) []byte {
		status, body := get(t, r, r.Password, path)
		if status != http.StatusOK {
			t.Fatalf("get %s: %d: %s", path, status, body)
		}
		return body
	}
	pullBlob := func(digest string) []byte { return pull("blobs/" + digest) }
	first, second := Archive(t, "static"), Variant(t, "static", map[string][]byte{"/version": []byte("2")})

	r.Push(t, first, "other") // the next push mounts its blobs from here
	if ref := r.Push(t, first, "team/static:1"); ref != r.Addr+"/team/static:1" {
		t.Errorf("the reference is %s", ref)
	}
	verify(t, pull("manifests/1"), pullBlob)
	if status, _ := get(t, r, "wrong", "manifests/1"); status != http.StatusUnauthorized {
		t.Errorf("a wrong password got status %d", status)
	}

	r.PushIndex(t, map[string]string{"linux/amd64": first, "linux/arm64": second}, "team/static:2")
	var index manifest
	check(t, "decode index", json.Unmarshal(pull("manifests/2"), &index))
	if len(index.Manifests) != 2 {
		t.Fatalf("the index is %+v", index)
	}
	arm := verify(t, pull("manifests/"+index.Manifests[1].Digest), pullBlob)
	if arm.Architecture != "arm64" || len(arm.RootFS.DiffIDs) != 2 {
		t.Errorf("the second image is %+v", arm)
	}
}

func TestFixtureImageIsWrittenAsAnOCILayout(t *testing.T) {
	dir := Layout(t, "static")
	read := func(name string) []byte {
		content, err := os.ReadFile(filepath.Join(dir, name))
		check(t, "read layout", err)
		return content
	}
	readBlob := func(digest string) []byte { return read("blobs/sha256/" + hexOf(digest)) }
	var index manifest
	check(t, "decode index", json.Unmarshal(read("index.json"), &index))
	verify(t, readBlob(index.Manifests[0].Digest), readBlob)
}
