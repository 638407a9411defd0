// Package fromgo tests package client as a user has it: from another module, against a real agent.
package fromgo

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestMain(m *testing.M) {
	defer rig.RemoveBinary()
	m.Run()
}

func TestBuildBinary(t *testing.T)                                { rig.Binary(t) }
func TestBuildImage(t *testing.T)                                 { images.Archive(t, "static") }
func TestBuildTheExampleProgramOfTheGoGuide(t *testing.T)         { readPage(t).built(t) }
func TestBuildAnExternalGoModuleThatImportsGanglion(t *testing.T) { ownModule(t) }

// TestGoGuideExampleWorks follows docs/go.md, and requests the URL that its program prints.
func TestGoGuideExampleWorks(t *testing.T) {
	t.Parallel()
	h, p := startHost(t), readPage(t)
	dir := p.built(t)
	url := runOn(t, h, dir, "sh", "-ec", p.run)
	browser := http.Client{Transport: &http.Transport{DialContext: h.Dial, DisableKeepAlives: true}, Timeout: waittest.Timeout}
	resp, err := browser.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Errorf("%s answers %s", url, resp.Status)
	}
	if again := runOn(t, h, dir, "sh", "-ec", p.run); again != url {
		t.Errorf("the second run prints %q, want %q", again, url)
	}
}

// TestClientWorksFromAUsersOwnGoModule runs the test in testdata/user.
func TestClientWorksFromAUsersOwnGoModule(t *testing.T) {
	t.Parallel()
	h := startHost(t)
	out := runOn(t, h, h.Dir, filepath.Join(ownModule(t), "user.test"), "-test.v", "-test.timeout=5m", "-image", images.Archive(t, "static"))
	if !strings.Contains(out, "--- PASS: TestGoClientDeploysAnImageAndASignedPackage") {
		t.Errorf("TestGoClientDeploysAnImageAndASignedPackage did not run:\n%s", out)
	}
}

// page holds the fenced blocks of docs/go.md.
type page struct{ setUp, program, build, run string }

func readPage(t *testing.T) page {
	t.Helper()
	text, err := os.ReadFile("../../docs/go.md")
	blocks := regexp.MustCompile("(?ms)^```[^\n]*\n(.*?)^```$").FindAllStringSubmatch(string(text), -1)
	if err != nil || len(blocks) != 4 {
		t.Fatalf("docs/go.md has %d blocks, want 4: %v", len(blocks), err)
	}
	return page{blocks[0][1], blocks[1][1], blocks[2][1], blocks[3][1]}
}

// built returns the reader's directory before the page's last command.
func (p page) built(t *testing.T) string {
	t.Helper()
	return besideCheckout(t, "fromgo-page", func(dir string) error {
		return errors.Join(
			tiertest.Run(dir, "sh", "-ec", p.setUp),
			os.WriteFile(filepath.Join(dir, "main.go"), []byte(p.program), 0o644),
			tiertest.Run(dir, "sh", "-ec", p.build),
		)
	})
}

// ownModule returns a directory with the compiled test of testdata/user.
func ownModule(t *testing.T) string {
	t.Helper()
	return besideCheckout(t, "fromgo-user", func(dir string) error {
		return errors.Join(
			tiertest.Run(dir, "sh", "-ec", readPage(t).setUp),
			os.CopyFS(dir, os.DirFS("testdata/user")),
			tiertest.Run(dir, "go", "test", "-c", "-trimpath", "-vet=off", "-ldflags=-s -w", "-o", "user.test"),
		)
	})
}

// besideCheckout calls build in an empty directory outside this module, which it sees at
// ../ganglion. It returns a directory with the files that build has left, except Go sources.
func besideCheckout(t *testing.T, name string, build func(dir string) error) string {
	t.Helper()
	return tiertest.Built(t, name, func(path string) error {
		dir := filepath.Join(t.TempDir(), "user")
		if err := errors.Join(os.Mkdir(dir, 0o755), os.Symlink(tiertest.Root(t), filepath.Join(dir, "../ganglion"))); err != nil {
			return err
		}
		// The rules of the repository would take Go sources below bin/ for its own.
		return errors.Join(build(dir), tiertest.Run(dir, "sh", "-c", "rm *.go"), os.CopyFS(path, os.DirFS(dir)))
	})
}

func startHost(t *testing.T) *rig.Host {
	t.Helper()
	r := rig.New(t, 1)
	r.Start()
	return r.Hosts[0]
}

// runOn runs a program in dir, with the network and the agent of a host, and returns its output.
func runOn(t *testing.T, h *rig.Host, dir string, argv ...string) string {
	t.Helper()
	out, err := h.Run("env", append([]string{"-C", dir, "GANGLION_ADDR=unix:" + h.Socket()}, argv...)...)
	if err != nil {
		t.Fatalf("%q: %v\n%s", argv, err, out)
	}
	return strings.TrimSpace(out)
}
