package eventlog

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/redact"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// This file filters the NATS protocol, https://docs.nats.io/reference/reference-protocols/nats-protocol. Each operation is a
// line of words. The line of a message ends in its size, and the message follows.

const (
	// forbiddenPrefix turns a subject into one that no client may use, so that nats-server refuses it in its usual way.
	forbiddenPrefix = "needs-a-login."
	// anonymousQueuePrefix gives clients without credentials their own queue groups, so that they take no event from a login.
	anonymousQueuePrefix = "anonymous."
)

// copyToClient copies what nats-server sends to a client. Unless seesText is set, it removes the free text of each event.
func copyToClient(client io.Writer, pipe io.Reader, seesText *atomic.Bool) error {
	in, out := bufio.NewReaderSize(pipe, copyBufferSize), bufio.NewWriterSize(client, copyBufferSize)
	defer func() { _ = out.Flush() }() // the connection ends anyway
	for !seesText.Load() {
		line, err := in.ReadString('\n')
		if err != nil {
			return err
		}
		// clientAuth may have set seesText while this call waited for the line.
		if words := strings.FieldsFunc(line, isProtocolSpace); !seesText.Load() && len(words) > 3 && (words[0] == "MSG" || words[0] == "HMSG") {
			err = copyRedactedMessage(out, in, words)
		} else {
			_, err = out.WriteString(line)
		}
		if err == nil && (in.Buffered() == 0 || seesText.Load()) {
			err = out.Flush()
		}
		if err != nil {
			return err
		}
	}
	_, err := in.WriteTo(client)
	return err
}

func isProtocolSpace(r rune) bool { return r == ' ' || r == '\t' || r == '\r' || r == '\n' }

// copyRedactedMessage copies the message that follows the line "MSG subject sid [reply] size", or
// "HMSG subject sid [reply] header-size size".
func copyRedactedMessage(out io.Writer, in io.Reader, words []string) error {
	last, headerSize := len(words)-1, 0
	size, err := strconv.Atoi(words[last])
	if err == nil && words[0] == "HMSG" {
		headerSize, err = strconv.Atoi(words[last-1])
	}
	if err != nil || headerSize < 0 || headerSize > size {
		return fmt.Errorf("read the size of a message from %q", words)
	}
	message := make([]byte, size+len("\r\n"))
	if _, err := io.ReadFull(in, message); err != nil {
		return err
	}

	header, body := message[:headerSize], redactBody(words[1], message[headerSize:size])
	// A pull consumer that limits its bytes counts them on both sides. It would stall if the client counted fewer.
	if missing := size - headerSize - len(body); missing > 0 && strings.HasPrefix(words[3], "$JS.ACK.") {
		body = append(body, bytes.Repeat([]byte{' '}, missing)...)
	}
	_, err = fmt.Fprintf(out, "%s %d\r\n%s%s\r\n", strings.Join(words[:last], " "), len(header)+len(body), header, body)
	return err
}

// redactBody returns the body of a message as a client without credentials gets it.
func redactBody(subject string, body []byte) []byte {
	if hasSubjectPrefix(subject, subjects.Root) { // a consumer delivers under the event's subject too
		return redactEvent(body)
	}

	var head struct{ SpecVersion, Type string }
	switch _ = json.Unmarshal(body, &head); { // other bodies, such as an empty confirmation, have neither field
	case head.SpecVersion != "": // the answer to a direct get
		return redactEvent(body)
	case head.Type == server.JSApiMsgGetResponseType:
		return rewriteJSON(body, func(r *server.JSApiMsgGetResponse) {
			if r.Message != nil {
				r.Message.Data = redactEvent(r.Message.Data)
			}
		})
	case head.Type == server.JSApiConsumerListResponseType: // would show the inboxes of logins
		return rewriteJSON(body, func(r *server.JSApiConsumerListResponse) {
			r.Total -= len(r.Consumers)
			r.Consumers = slices.DeleteFunc(r.Consumers, func(c *server.ConsumerInfo) bool { return belongsToLogin(c.Config) })
			r.Total += len(r.Consumers)
		})
	}
	return body
}

// redactEvent returns an event without its free text. It returns nothing if the message is no event.
func redactEvent(message []byte) []byte {
	e, err := events.Parse(message)
	if err != nil {
		return nil
	}
	e.Data = redact.Data(e)
	return appendJSON(&e, make([]byte, 0, len(message)))
}

// rewriteJSON returns an answer of JetStream after a change, or nothing if the answer cannot be read.
func rewriteJSON[T any](body []byte, change func(*T)) []byte {
	var answer T
	if json.Unmarshal(body, &answer) != nil {
		return nil
	}
	change(&answer)
	body, _ = json.Marshal(answer) // cannot fail: it was decoded from JSON
	return body
}

// copyFromAnonymous copies what a client without credentials sends to nats-server. It leads the client's requests to JetStream
// through the consumerGuard, and refuses subscriptions to the inboxes of all clients. It writes each line anew, so that
// nats-server cannot read it differently.
func (c *ServerConfig) copyFromAnonymous(pipe io.Writer, client io.Reader) error {
	in, out := bufio.NewReaderSize(client, 2*server.MAX_CONTROL_LINE_SIZE), bufio.NewWriterSize(pipe, copyBufferSize)
	defer func() { _ = out.Flush() }() // the connection ends anyway
	for {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return err
		}
		words, follows := strings.FieldsFunc(string(line), isProtocolSpace), 0
		if len(words) == 0 {
			return errors.New("read an operation: the line is empty")
		}

		switch op := strings.ToUpper(words[0]); {
		case op == "PING", op == "PONG", op == "UNSUB", strings.HasPrefix(op, "CONNECT"):
		case op == "SUB" && len(words) > 1:
			if strings.HasPrefix(words[1], inboxRoot+".*") || strings.HasPrefix(words[1], inboxRoot+".>") {
				words[1] = forbiddenPrefix + words[1]
			} else if len(words) == 4 && hasSubjectPrefix(words[1], subjects.Root) { // SUB subject queue sid
				words[2] = anonymousQueuePrefix + words[2]
			}
		case (op == "PUB" || op == "HPUB") && len(words) > 2:
			if request, ok := strings.CutPrefix(words[1], "$JS."); ok && c.Replica != nil {
				words[1] = c.proxySubjectPrefix(proxyAnonymousToken) + request
			}
			size, err := strconv.ParseUint(words[len(words)-1], 10, 30)
			if err != nil {
				return fmt.Errorf("read the size of a message: %w", err)
			}
			follows = int(size) + len("\r\n")
		default:
			words = []string{"?"} // nats-server reports an unknown operation, and closes the connection
		}

		_, err = out.WriteString(strings.Join(words, " ") + "\r\n")
		if err == nil && follows > 0 {
			_, err = io.CopyN(out, in, int64(follows))
		}
		if err == nil && in.Buffered() == 0 {
			err = out.Flush()
		}
		if err != nil {
			return err
		}
	}
}
