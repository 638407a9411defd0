package consensus

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"
)

// hostIDBytes is the size of the host id that a server id can hold.
const hostIDBytes = 10

// newServerIDForHost returns the id for a new server on a host: a version 8 UUID that holds the host's id and 42 random
// bits. Other servers compare the host part with the host's certificate, so no other host can impersonate the server.
// If hostID does not have the expected size, the whole id is random.
func newServerIDForHost(hostID string) string {
	host, err := hex.DecodeString(hostID)
	if err != nil || len(host) != hostIDBytes {
		return newServerID()
	}
	var b [idBytes]byte
	rand.Read(b[:])
	copy(b[:4], host)
	copy(b[10:], host[4:])
	b[6] = b[6]&0x0f | 0x80
	b[8] = b[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// HostOf returns the id of the host that a server id belongs to. It is empty for the ids that
// earlier releases made.
func HostOf(serverID string) string {
	parts := strings.Split(serverID, "-")
	if len(parts) != 5 || !strings.HasPrefix(parts[2], "8") {
		return ""
	}
	return parts[0] + parts[4]
}
