package copies

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

func TestHTTPCheckSendsASecretAndDoesNotShowIt(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/good" || r.Header.Get("Key") != "good" {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer server.Close()
	target := senses.Target{Addrs: []string{"127.0.0.1"}, Ports: map[string]int{"http": server.Listener.Addr().(*net.TCPAddr).Port}}
	check := intent.Check{
		Type: intent.CheckHTTP, Path: "/" + workload.SecretPlaceholder("pw"),
		Headers: map[string]string{"Key": workload.SecretPlaceholder("pw")},
	}
	for _, value := range []string{"good", "bad", "%zz"} {
		run, err := newProbe(workload.Spec{Secrets: []workload.Secret{{Name: "pw", Value: []byte(value)}}}, check, target)
		if err == nil {
			err = run(t.Context())
		}
		if (err == nil) != (value == "good") || err != nil && (strings.Contains(err.Error(), value) || !strings.Contains(err.Error(), "/[secret pw]")) {
			t.Errorf("%s: %v", value, err)
		}
	}
}
