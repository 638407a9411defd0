package client

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// The addresses of a GitLab package registry have an escaped slash.
func TestSignatureURLKeepsEscapedSlashes(t *testing.T) {
	const path = "/api/v4/projects/team%2Fweb/packages/generic/web/1.0/web.tar.gz"
	asked := make(chan string, 1)
	srv := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked <- r.RequestURI
		w.WriteHeader(http.StatusNotFound)
	}))
	defer srv.Close()
	_, err := fetchSignature(t.Context(), srv.Client(), srv.URL+path+"?a=b", ".minisig")
	if len(asked) == 0 {
		t.Fatal(err)
	}
	if got := <-asked; got != path+".minisig?a=b" {
		t.Errorf("asked for %s", got)
	}
}
