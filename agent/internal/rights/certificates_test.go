package rights

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestAppScopedOperatorCannotAddACertificate(t *testing.T) {
	mail := func(file, certificate string) intent.App {
		return statetest.NewApp("mail", 1, func(a *intent.App) {
			a.Ports, a.Secrets = map[string]intent.Port{"http": {}}, map[string]intent.Secret{file: {Certificate: certificate}}
			for _, name := range []string{"mail.example.org", "www.example.org"} {
				a.Routes = append(a.Routes, intent.Route{Name: name, Path: "/", Port: "http", TLS: intent.TLSAuto})
			}
		})
	}
	w := latestWorld(t)
	w.Put(mail("tls", "mail.example.org"))
	op := api.Operator{Name: "ci", Rights: topology.Rights{Can: topology.CanWrite, Apps: []string{"mail"}}}
	for use, allowed := range map[[2]string]bool{
		{"tls", "mail.example.org"}:  true,
		{"pair", "mail.example.org"}: true,
		{"tls", "www.example.org"}:   false,
		{"tls", "*.example.org"}:     false,
		{"tls", ""}:                  false, // a user's secret with the name of the file
	} {
		if err := authorizeApplyRequest(op, w.State, api.ApplyRequest{}, intent.Intents{Apps: []intent.App{mail(use[0], use[1])}}); (err == nil) != allowed {
			t.Errorf("%q: %v", use, err)
		}
	}
}
