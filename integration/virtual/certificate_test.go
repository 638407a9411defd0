package virtual

import (
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
)

// A request to renew succeeds although other writes change the certificates meanwhile.
func TestConcurrentCertificateRenewalRequestsSucceed(t *testing.T) {
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		m.Form()
		web := App("web", 1)
		web.Ports = map[string]intent.Port{"http": {}}
		web.Routes = []intent.Route{{Name: "web.virtual.internal", TLS: intent.TLSMesh}}
		m.Apply(web)
		Sleep(time.Minute)
		var requests sync.WaitGroup
		for _, h := range m.Hosts {
			requests.Go(func() {
				if err := h.Post(t.Context(), "/v1/certificates/renew", nil, api.RenewRequest{Keys: true}, nil); err != nil {
					t.Error(err)
				}
			})
		}
		requests.Wait()
	})
}
