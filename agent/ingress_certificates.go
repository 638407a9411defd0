package agent

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/ingress/certificates"
)

func (m *meshMember) certificatesConfig() certificates.Config {
	return certificates.Config{
		Host: m.self.Name, Vault: m.secrets.vault, Dialer: m.cfg.network(), Logger: m.log,
		AllowRun: m.cfg.AllowRun, HookTag: fmt.Sprintf("dns-%.6x", sha256.Sum256([]byte(m.cfg.DataDir))),
		Sealer: func(ctx context.Context, state *state.State) (certificates.Seal, error) {
			sealer, err := m.secrets.vault.Sealer(ctx, state)
			return sealer.Seal, err
		},
		Ingresses: func(st *state.State) (list []certificates.Ingress) {
			for _, host := range state.IngressHosts(st) {
				if r, ok := m.leader.Reports().Of(host, time.Now()).Current(); ok {
					list = append(list, certificates.Ingress{IP: r.Addr, Ready: r.Ingress != nil && r.Ingress.Ready})
				}
			}
			return list
		},
	}
}
