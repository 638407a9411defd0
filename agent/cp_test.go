package agent

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// TestCpThroughAnotherHost copies files through the socket of a host that does not have the copy.
func TestCpThroughAnotherHost(t *testing.T) {
	hosts := startMesh(t, 2)
	db := sleeper("db", 1)
	db.Volumes = map[string]intent.Volume{"data": {}}
	db.Place.Hosts = []string{hosts[1].cfg.Name}
	if os.Geteuid() == 0 {
		db.Run.User = "nobody"
	}
	h, volume := hosts[0], filepath.Join(hosts[1].cfg.DataDir, "apps/db/0/state")
	h.apply(t, db)
	h.awaitReady(t, "db", 1)
	onProgress := func() {}
	c := client.New(hidden.With(client.Config{Notify: func(n client.Notice) {
		if n.Kind == client.NoticeProgress && n.Text != "" {
			onProgress()
		}
	}}, h.Client))
	seed, back, large := filepath.Join(t.TempDir(), "seed"), t.TempDir(), make([]byte, 24<<20)
	rand.Read(large)
	if err := errors.Join(os.Mkdir(seed, 0o700), os.WriteFile(seed+"/large", large, 0o600)); err != nil {
		t.Fatal(err)
	}

	if err := c.CopyTo(t.Context(), seed, "db", "data/", client.CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	if got := h.exec(t, "db", "", "", shell(`cd $STATE_DIR/seed && printf end >>large && ln -s / out`)); got != (execResult{}) {
		t.Fatalf("the copy cannot write its files: %+v", got)
	}
	if err := c.CopyFrom(t.Context(), "db/0", "data/seed/large", back, client.CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(back + "/large"); !bytes.Equal(got, append(large, "end"...)) {
		t.Errorf("%d other bytes came back, %v", len(got), err)
	}
	// The refusal arrives while the client still sends.
	if err := c.CopyTo(t.Context(), seed, "db", "data/seed/out"+back, client.CopyOptions{}); err == nil || !strings.Contains(err.Error(), "escapes") {
		t.Errorf("through a link out of the volume: %v", err)
	}

	for dir, interrupted := range map[string]func(context.Context) error{
		volume: func(ctx context.Context) error {
			return c.CopyTo(ctx, seed+"/large", "db", "data/half", client.CopyOptions{})
		},
		back: func(ctx context.Context) error {
			return c.CopyFrom(ctx, "db", "data/seed/large", back+"/half", client.CopyOptions{})
		},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		onProgress = cancel
		if err := interrupted(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("interrupted on its way to %s: %v", dir, err)
		}
		cancel()
		waittest.For(t, "no partial file", func() error {
			if entries, err := os.ReadDir(dir); len(entries) != 1 {
				return fmt.Errorf("%s has %v (%w)", dir, entries, err)
			}
			return nil
		})
	}
}
