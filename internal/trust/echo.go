package trust

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
)

// An echo shows whether packets of some size get to the mesh port and back. The client sends a header that is not TLS, with
// padding. The port answers with as many bytes. That needs no certificate, and costs much less than a handshake.
const (
	smallEchoHeader = "ECHOS"
	largeEchoHeader = "ECHOL"
	largeEchoSize   = 1500 // more than a packet of Ethernet carries
)

// ErrNoEcho means that the mesh port has closed the connection without an answer, as a host below the floor may.
// Such a host must not count as unreachable, because it would lose its copies.
var ErrNoEcho = errors.New("the mesh port sends no echo")

// Echo asks for an echo on a new connection to a mesh port, and closes the connection. A large echo fills a packet in each
// direction. Echo returns ctx's error if no answer comes before ctx ends.
func Echo(ctx context.Context, conn net.Conn, large bool) error {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // a FIN would wait behind the lost packet, and keep the other host's slot taken
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	header := smallEchoHeader
	if large {
		header = largeEchoHeader
	}
	message := echoMessage(header)
	_, err := conn.Write(message)
	if err == nil {
		_, err = io.ReadFull(conn, message)
	}

	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return ErrNoEcho
}

// echoMessage returns the bytes of an echo, or nil for an unknown header.
func echoMessage(header string) []byte {
	switch header {
	case smallEchoHeader:
		return []byte(header)
	case largeEchoHeader:
		return append([]byte(header), make([]byte, largeEchoSize-len(header))...)
	}
	return nil
}

// answerEcho answers a connection whose handshake has failed because its client asks for an echo.
func answerEcho(ctx context.Context, handshakeErr error) {
	notTLS, ok := errors.AsType[tls.RecordHeaderError](handshakeErr)
	message := echoMessage(string(notTLS.RecordHeader[:]))
	if !ok || notTLS.Conn == nil || message == nil {
		return
	}
	defer context.AfterFunc(ctx, func() { notTLS.Conn.Close() })()

	// Wait for the client to close. Closing first would reset the connection, and a reset gets through where the answer does not.
	if _, err := notTLS.Conn.Write(message); err == nil {
		_, _ = io.CopyN(io.Discard, notTLS.Conn, largeEchoSize)
	}
}
