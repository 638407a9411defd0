package virtual

import (
	"io"
	"net"
	"net/http"
	"sync"
)

// Webhook receives messages in the virtual network. Every host reaches it at its own loopback address.
type Webhook struct {
	URL string

	mu       sync.Mutex
	down     bool
	messages []string
}

// Webhook starts a receiver, which ends with the test.
func (m *Mesh) Webhook() *Webhook {
	m.webhooks++
	addr := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8098 + m.webhooks}
	l, err := m.Net.listen("hook", addr.String(), addr)
	if err != nil {
		m.t.Fatal(err)
	}
	k := &Webhook{URL: "http://" + addr.String() + "/topic"}
	server := &http.Server{Handler: k}
	go func() { _ = server.Serve(l) }()
	m.t.Cleanup(func() { server.Close() })
	return k
}

// ServeHTTP records the body of a post, or else the method.
func (webhook *Webhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if r.Method != http.MethodPost {
		body = []byte(r.Method)
	}
	webhook.mu.Lock()
	defer webhook.mu.Unlock()
	if webhook.down || r.URL.Path != "/topic" {
		http.Error(w, "cannot post to "+r.URL.Path, http.StatusServiceUnavailable)
		return
	}
	webhook.messages = append(webhook.messages, string(body))
}

// SetDown makes the receiver refuse all requests, or take them again.
func (webhook *Webhook) SetDown(down bool) {
	webhook.mu.Lock()
	defer webhook.mu.Unlock()
	webhook.down = down
}

// Take returns the messages since the last call.
func (webhook *Webhook) Take() (messages []string) {
	webhook.mu.Lock()
	defer webhook.mu.Unlock()
	messages, webhook.messages = webhook.messages, nil
	return messages
}
