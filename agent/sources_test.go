//go:build linux

package agent

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/packages/appfiles"
)

func TestReadOnlyTokenCannotReadEnvFiles(t *testing.T) {
	t.Parallel()
	h := startStar(t, 1)[0]
	push := func(name string) string {
		dir := t.TempDir()
		var packed bytes.Buffer
		if err := os.WriteFile(filepath.Join(dir, name), []byte("PW=hunter2\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := appfiles.Pack(t.Context(), &packed, dir); err != nil {
			t.Fatal(err)
		}
		digest := fmt.Sprintf("sha256:%x", sha256.Sum256(packed.Bytes()))
		h.push(t, packed.Bytes(), digest)
		return "/v1/artifacts/" + digest
	}
	env, open := push(".env"), push("site.conf")
	for _, can := range []topology.Can{topology.CanRead, topology.CanWrite} {
		c := h.login(t, operatorToken(string(can), can)).at(t, h)
		for path, forAll := range map[string]bool{env: false, env + "/files?text=data/.env": false, open: true, open + "/files?text=data/site.conf": true} {
			text, err := readAll(t.Context(), c, path)
			if got := strings.Contains(text, "hunter2"); got != (forAll || can == topology.CanWrite) {
				t.Errorf("a token that can %s reads %s: %v, %v", can, path, got, err)
			}
		}
	}
}
