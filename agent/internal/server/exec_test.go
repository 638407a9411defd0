package server

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// A refused exec leaves its request unread, which must not harm the next request.
func TestRefusedExecClosesItsConnection(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		enableDuplex(w, r)
		http.Error(w, "refused", http.StatusForbidden)
	}))
	defer srv.Close()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, srv.URL, strings.NewReader("unread"))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := srv.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || string(body) != "refused\n" || !resp.Close {
		t.Errorf("answer %q, %v; connection closed: %t", body, err, resp.Close)
	}
}
