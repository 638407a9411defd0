package proxy

import (
	"encoding/binary"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
)

// The layout of HTTP/2 frames (RFC 9113, sections 4.1 and 6.4).
const (
	frameHeaderSize   = 9
	resetFrameSize    = frameHeaderSize + 4
	resetFrameType    = 3
	protocolErrorCode = 1
)

// grpcConn is an HTTP/2 connection to a copy. It helps to find out whether the copy has processed a call.
type grpcConn struct {
	net.Conn
	protocolErrors *atomic.Int64
	frame          []byte // the first bytes of the current frame
	skip           int    // the bytes until the next frame
}

// Write hides that the copy has closed the connection, and leaves it to Read to report that. After a failed write, the
// Transport would discard the copy's last answers and its GOAWAY.
func (c *grpcConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		return len(p), nil
	}
	return n, err
}

func (c *grpcConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.countProtocolErrors(p[:n])
	return n, err
}

// countProtocolErrors counts the streams that the copy resets with PROTOCOL_ERROR. The Transport does not report them: it
// ignores HTTP2Config.CountError.
func (c *grpcConn) countProtocolErrors(p []byte) {
	for len(p) > c.skip {
		c.frame, p, c.skip = append(c.frame, p[c.skip]), p[c.skip+1:], 0
		switch {
		case len(c.frame) == frameHeaderSize && c.frame[3] != resetFrameType:
			c.frame, c.skip = c.frame[:0], int(binary.BigEndian.Uint32(c.frame)>>8) // the length has 24 bits
		case len(c.frame) == resetFrameSize:
			if binary.BigEndian.Uint32(c.frame[frameHeaderSize:]) == protocolErrorCode {
				c.protocolErrors.Add(1)
			}
			c.frame = c.frame[:0]
		}
	}
	c.skip -= len(p)
}
