package webhook

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestWebhookPingFailsIfTheResponseBodySaysNotFound(t *testing.T) {
	for body, fails := range map[string]bool{"OK": false, "fourteen bytes": false, "OK (not found)": true} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) }))
		err := NewSender(new(net.Dialer).DialContext).Post(t.Context(), s.URL, Message{Get: true})
		if s.Close(); (err != nil) != fails || fails && Transient(err) {
			t.Errorf("%q: %v", body, err)
		}
	}
}
