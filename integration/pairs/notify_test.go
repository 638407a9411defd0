package pairs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// troubles returns an error that lists the warnings and critical troubles of the mesh. A history backs up only its apps, so the
// warning that no backup has their secret is left out.
func (h *history) troubles() error {
	return h.at(h.entry(), time.Minute, func(ctx context.Context, c *client.Client) error {
		list, err := c.Troubles(ctx)
		for _, t := range list {
			if t.Level.AtLeast(api.TroubleWarning) && (t.Kind != troubles.SecretsUnsaved || h.repository.Location == "") {
				err = errors.Join(err, fmt.Errorf("%+v", t))
			}
		}
		return err
	})
}

// webhook declares one that gets warnings too. It also backs up the mesh, because the secret of the apps would be a warning.
func (h *history) webhook() *virtual.Webhook {
	m := h.world.(*virtualWorld).mesh
	hook := m.Webhook()
	m.Post("/v1/apply", api.ApplyRequest{Intents: intent.Intents{
		Notifies:      []intent.Notify{{Name: "ops", URL: hook.URL, Level: intent.NotifyWarning}},
		BackupTargets: []intent.BackupTarget{{Name: "keys", Repository: restictest.Quick(h.t), Password: password, Mesh: &intent.MeshBackup{}}},
	}}, nil)
	return hook
}

func TestHealthyMeshSendsNoAlert(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1, backup: true}, func(h *history, copy string) {
		hook := h.webhook()
		h.versions[plain]++
		must(h.t, h.apply(h.shapes[0]))
		h.awaitRest()
		home, _, other := h.roles(copy)
		must(h.t, h.move(copy, api.MoveRequest{Host: other}))
		h.awaitAway(copy, home)
		h.awaitRest()
		h.awaitMirrors()
		must(h.t, h.command("reboot --all", func(ctx context.Context, c *client.Client) error {
			return errOf(c.Maintain(ctx, api.MaintenanceRequest{Step: topology.StepReboot, Hosts: hosts}))
		}))
		h.await("all hosts have rebooted", func() error {
			return h.at(h.entry(), time.Minute, func(ctx context.Context, c *client.Client) error {
				if st, err := c.Maintenance(ctx); err != nil || st.IsActiveOrFailed() {
					return fmt.Errorf("%+v, %w", st, err)
				}
				return nil
			})
		})
		h.wait(3 * time.Minute)
		if got := hook.Take(); len(got) > 0 {
			h.t.Errorf("the webhook got %q", got)
		}
	})
}

func TestFailingBackupsRaiseAWebhookAlert(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1, backup: true}, func(h *history, copy string) {
		hook := h.webhook()
		sent := func(within time.Duration, parts ...string) {
			h.t.Helper()
			h.wait(within)
			got := strings.Join(hook.Take(), "\n")
			if slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(got, part) }) {
				h.t.Errorf("the webhook got %q, want %q in it", got, parts)
			}
		}
		must(h.t, errors.Join(h.backUp("plain", patience), h.setSecret(password, "a wrong one", false)))
		if h.backUp("plain", patience) == nil {
			h.t.Fatal("the backup has succeeded")
		}
		sent(16*time.Minute, "CRITICAL in ", "The backup of "+copy+" is late.", "password")
		must(h.t, h.setSecret(password, restictest.Password, false))
		sent(2*time.Minute, "RESOLVED in ", "The backup of "+copy)
	})
}
