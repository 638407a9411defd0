package trust

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
)

// maxMessage is the maximum size, in bytes, of a message that Identity.ReceiveAndVerify accepts.
const maxMessage = 64 << 10

// message is a JSON value sent between hosts. Seal is the CA's signature, and is set if the sender has the CA's key.
type message struct {
	Body json.RawMessage `json:"body"`
	Seal []byte          `json:"seal,omitempty"`
}

// Send writes v as one JSON message. If the Authority includes the CA's private key, Send signs the message. The signature
// is bound to the purpose and to this connection, so that it cannot be replayed on another.
func Send(conn *tls.Conn, a Authority, purpose string, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("send %s: %w", purpose, err)
	}
	m := message{Body: body}
	if len(a.KeyPEM) > 0 {
		if body, err = bindToConnection(conn, body); err == nil {
			m.Seal, err = a.SignPayload(purpose, body)
		}
	}

	if err == nil {
		body, err = json.Marshal(m)
	}
	if err == nil {
		err = writeFrame(conn, body)
	}
	if err != nil {
		return fmt.Errorf("send %s: %w", purpose, err)
	}
	return nil
}

// ReceiveAndVerify is the counterpart of Send. It reads one message and decodes it into v. It reports whether the message is signed
// by the mesh's CA, which proves that the sender holds the CA's key. An invalid signature is an error.
func (i *Identity) ReceiveAndVerify(conn *tls.Conn, purpose string, v any) (signedByCA bool, err error) {
	b, err := readFrame(conn, maxMessage)
	if err != nil {
		return false, fmt.Errorf("receive %s: %w", purpose, err)
	}
	m, err := decodeMessage(b, v)
	if err == nil && len(m.Seal) > 0 {
		if b, err = bindToConnection(conn, m.Body); err == nil {
			err = i.VerifyCASignature(purpose, b, m.Seal)
		}
	}
	if err != nil {
		return false, fmt.Errorf("receive %s: %w", purpose, err)
	}
	return len(m.Seal) > 0, nil
}

// decodeMessage decodes a message, and its body into v. It ignores unknown fields, so that different releases can talk
// to each other.
func decodeMessage(b []byte, v any) (m message, err error) {
	if json.Unmarshal(b, &m) != nil || json.Unmarshal(m.Body, v) != nil {
		return m, errors.New("the message is not readable") // omit the JSON error, which could quote a secret key
	}
	return m, nil
}

// bindToConnection prefixes body with a secret that only the two ends of conn know.
func bindToConnection(conn *tls.Conn, body []byte) ([]byte, error) {
	cs := conn.ConnectionState()
	secret, err := cs.ExportKeyingMaterial("EXPORTER-ganglion-seal", nil, 32)
	return append(secret, body...), err
}
