package client

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"aead.dev/minisign"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// Signatures beside a package's URL are fetched only if the mesh requires them, and by https alone.
func TestSignaturesAreFetchedBesideAPackageURL(t *testing.T) {
	_, secret, err := minisign.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	digest := "sha256:" + strings.Repeat("a", 64)
	text := string(minisign.Sign(secret, []byte(digest)))
	asked := make(chan string, 10)
	origin := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked <- r.URL.String()
		switch r.URL.Path {
		case "/x.tar.gz.minisig":
			io.WriteString(w, text)
		case "/plain.minisig":
			http.Redirect(w, r, "http://127.0.0.1:1/", http.StatusFound)
		default:
			http.NotFound(w, r)
		}
	}))
	defer origin.Close()
	web, address := origin.Client(), origin.URL+"/x.tar.gz?v=1"
	web.CheckRedirect = newHTTPSOnlyClient().CheckRedirect
	for _, required := range []bool{false, true} {
		var submitted []api.SignatureRequest
		agent := newFakeAgent()
		agent.answer("GET /v1/signing", api.Signing{Required: required, Keys: []api.SigningKey{{Name: "release"}}})
		agent.HandleFunc("POST /v1/artifacts/"+digest+"/signatures", func(w http.ResponseWriter, r *http.Request) {
			var req api.SignatureRequest
			json.NewDecoder(r.Body).Decode(&req)
			submitted = append(submitted, req)
			wire.WriteJSON(w, http.StatusOK, api.SignatureResponse{Digest: digest, SignedBy: []string{"release"}})
		})
		b := &packageSet{client: agent.client(), urls: map[string]string{digest: address}, origin: web}
		if err := b.push(t.Context()); err != nil || len(agent.notes) > 0 {
			t.Fatal(err, agent.notes)
		}
		if !required && len(submitted)+len(asked) > 0 {
			t.Errorf("where none is required: %d asked for, %d submitted", len(asked), len(submitted))
		}
		if required && (!slices.Equal(submitted, []api.SignatureRequest{{Signature: text, URL: address}}) || <-asked != "/x.tar.gz.minisig?v=1") {
			t.Errorf("submitted %+v", submitted)
		}
	}
	if _, err := fetchSignature(t.Context(), web, origin.URL+"/plain", ".minisig"); err == nil || !strings.Contains(err.Error(), "https") {
		t.Errorf("sent on to http: %v", err)
	}
	if _, err := fetchSignature(t.Context(), web, "http://127.0.0.1:1/x", ".sig"); err == nil || !strings.Contains(err.Error(), "https") {
		t.Errorf("read by http: %v", err)
	}
}
