//go:build linux

package qemu

import (
	"crypto/sha256"
	_ "embed"
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

//go:embed arm64.sh
var arm64Script string

// ARM64Tree returns the root tree of an arm64 guest, and makes it first if there is none. It has a static busybox.
func ARM64Tree(t testing.TB) string {
	t.Helper()
	tiertest.NeedRoot(t, "to unpack Debian")
	return tiertest.Cached(t, fmt.Sprintf("arm64-%.4x", sha256.Sum256([]byte(arm64Script))), func(dir string) error {
		return tiertest.Run(".", "sh", "-c", arm64Script, "sh", dir)
	})
}
