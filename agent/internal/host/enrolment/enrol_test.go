package enrolment

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// A seed behind a firewall is no lost quorum.
func TestJoinErrorNamesAnUnreachableSeed(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 0) // so nothing is sent
	defer cancel()
	csr, key, _ := trust.NewCSR("h2")
	token := "mesh1." + strings.Repeat("a", 64) + ".agent.aaaaaaaa." + strings.Repeat("a", 32)
	_, _, err := Enrol(ctx, Config{Host: "h2", Key: HostKeyAndCSR{CSR: csr, Key: key}, Dialer: mesh.TCP{}}, []string{"127.0.0.1:0"}, token)
	if err = mesh.APIError(err); err == nil || !strings.Contains(err.Error(), "dial tcp 127.0.0.1:0") {
		t.Errorf("join: %v", err)
	}
	if e, ok := errors.AsType[*api.Error](err); !ok || !e.DialFailed {
		t.Errorf("DialFailed is not set: %#v", err)
	}
}

func TestTokenFileMayHaveAByteOrderMarkAndCRLF(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte("\ufeffsecret\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := ReadToken(path); err != nil || got != "secret" {
		t.Errorf("%q, %v", got, err)
	}
}
