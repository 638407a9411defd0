package standin

import (
	"context"
	"net"
	"strings"
	"time"
)

// Dialer connects as net.Dialer.DialContext does.
type Dialer func(ctx context.Context, network, addr string) (net.Conn, error)

// Call returns the app whose probe answers at an address such as "tcp db:80".
func (dial Dialer) Call(address string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	network, addr, _ := strings.Cut(address, " ")
	conn, err := dial(ctx, network, addr)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if network == "udp" {
		if _, err := conn.Write([]byte("?")); err != nil {
			return "", err
		}
	}
	name := make([]byte, 256)
	n, err := conn.Read(name)
	return string(name[:n]), err
}
