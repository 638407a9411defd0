package trust

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
)

// maxMessage bounds a message of Send.
const maxMessage = 64 << 10

// message is a JSON value on a connection between hosts, with the authority's seal if its sender
// has the key.
type message struct {
	Body json.RawMessage `json:"body"`
	Seal []byte          `json:"seal,omitempty"`
}

// Send writes v as one message. If a has its key, the message is sealed for the purpose and for
// this connection, so that the seal is of no use on another.
func Send(conn *tls.Conn, a Authority, purpose string, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("send %s: %w", purpose, err)
	}
	m := message{Body: body}
	if len(a.KeyPEM) > 0 {
		if body, err = bind(conn, body); err == nil {
			m.Seal, err = a.Seal(purpose, body)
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

// Receive reads one message of Send into v. It reports whether the message is sealed, which
// proves that the peer holds the key of the mesh's authority. A wrong seal is an error.
func (i *Identity) Receive(conn *tls.Conn, purpose string, v any) (sealed bool, err error) {
	b, err := readFrame(conn, maxMessage)
	if err != nil {
		return false, fmt.Errorf("receive %s: %w", purpose, err)
	}
	m, err := decodeMessage(b, v)
	if err == nil && len(m.Seal) > 0 {
		if b, err = bind(conn, m.Body); err == nil {
			err = i.CheckSealed(purpose, b, m.Seal)
		}
	}
	if err != nil {
		return false, fmt.Errorf("receive %s: %w", purpose, err)
	}
	return len(m.Seal) > 0, nil
}

// decodeMessage ignores unknown fields, so that releases mix.
func decodeMessage(b []byte, v any) (m message, err error) {
	if json.Unmarshal(b, &m) != nil || json.Unmarshal(m.Body, v) != nil {
		return m, errors.New("the message is not readable") // the cause could quote a key
	}
	return m, nil
}

// bind prefixes body with a secret that only the two ends of conn know.
func bind(conn *tls.Conn, body []byte) ([]byte, error) {
	cs := conn.ConnectionState()
	secret, err := cs.ExportKeyingMaterial("EXPORTER-ganglion-seal", nil, 32)
	return append(secret, body...), err
}
