package eventlog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
)

const (
	// uploadSubjectRoot is the prefix of the subjects on which hosts write events to JetStream: ganglion-stream.<mesh>.<host>.…. The
	// separate prefix keeps ordinary subscribers from getting each event twice. The stream rewrites the subject to the
	// event's normal one when it stores a message.
	uploadSubjectRoot = "ganglion-stream"

	// duplicateWindow is how long the JetStream stream remembers a message id in order to drop duplicates.
	duplicateWindow = 10 * time.Minute
	// apiTimeout is how long JetStream may take to answer a request.
	apiTimeout = 5 * time.Second
)

// Error codes of JetStream's API, and of the proxy that filters clients' requests to it.
const (
	codeUnavailable = uint16(server.JSClusterNotAvailErr)
	codeNotFound    = uint16(server.JSStreamNotFoundErr)
	codeNoConsumer  = uint16(server.JSConsumerNotFoundErr)
	codeNoReplicas  = uint16(server.JSStreamReplicasNotSupportedErr)
	codeTooLarge    = uint16(server.JSStreamMessageExceedsMaximumErr)
	codeForbidden   = 19001 // jetStreamFilterProxy refuses the message, and retrying cannot help
)

// StreamName returns the name of a mesh's JetStream stream.
func StreamName(mesh string) string { return subjects.Root + "-" + mesh }

// CheckStreamBounds fills in the defaults, and refuses bounds that are too small to be of use.
func CheckStreamBounds(b *events.StreamBounds) error {
	if b.Age == 0 {
		b.Age = 7 * 24 * time.Hour
	}
	if b.Bytes == 0 {
		b.Bytes = 256 << 20
	}
	switch {
	case b.Age < hostconfig.MinStreamAge:
		return fmt.Errorf("nats_stream_age %s: want at least 1m", b.Age)
	case b.Bytes < hostconfig.MinStreamSize:
		return fmt.Errorf("nats_stream_size of %d bytes: want at least 1MiB", b.Bytes)
	}
	return nil
}

// streamSpec is the part of a stream's configuration that ganglion sets. Servers refuse fields
// that they do not know, so it is not nats-server's own type.
type streamSpec struct {
	Name         string                        `json:"name"`
	Subjects     []string                      `json:"subjects"`
	Transform    server.SubjectTransformConfig `json:"subject_transform"`
	Storage      string                        `json:"storage"`
	MaxAge       time.Duration                 `json:"max_age"`
	MaxBytes     int64                         `json:"max_bytes"`
	MaxConsumers int                           `json:"max_consumers,omitempty"`
	Duplicates   time.Duration                 `json:"duplicate_window"`
	Replicas     int                           `json:"num_replicas"`
	AllowDirect  bool                          `json:"allow_direct"`
	Metadata     map[string]string             `json:"metadata,omitempty"`
}

func newStreamSpec(mesh string, b events.StreamBounds, replicas int) streamSpec {
	feed := uploadSubjectRoot + "." + mesh + ".*.>"
	return streamSpec{
		Name: StreamName(mesh), Subjects: []string{feed}, Transform: server.SubjectTransformConfig{Source: feed, Destination: subjects.Root + "." + mesh + ".>"},
		Storage: "file", MaxAge: b.Age, MaxBytes: b.Bytes, Duplicates: min(duplicateWindow, b.Age), Replicas: replicas, AllowDirect: true,
	}
}

// streamPosition is a sequence number in one particular stream. Each rebuilt stream has a new id.
type streamPosition struct {
	Stream uint64 `json:"stream"`
	Seq    uint64 `json:"seq"`
}

// metaKey is the key of streamMeta in the metadata of a stream on the voters.
const metaKey = "ganglion"

// streamMeta is the identity and ancestry of the JetStream stream on the voters. It is stored in the stream's metadata.
type streamMeta struct {
	Epoch  string           `json:"epoch"` // the ReplicaConfig.Epoch of the voters that finished building the stream
	ID     uint64           `json:"id"`
	From   []streamPosition `json:"from,omitempty"` // predecessor streams, latest first, each with the last seq that was copied from it
	Voters []string         `json:"voters"`         // hosts that have been voters while this stream or a predecessor existed
}

// maxStreamPredecessors limits how many earlier incarnations the JetStream stream remembers. The stream is recreated whenever the set
// of voters changes. A host that last wrote to a forgotten incarnation sends all its events again.
const maxStreamPredecessors = 16

// streamMetaOf returns the identity of a stream. A stream on external servers has no such metadata, and is identified by its
// creation time.
func streamMetaOf(info *server.StreamInfo) streamMeta {
	var m streamMeta
	if json.Unmarshal([]byte(info.Config.Metadata[metaKey]), &m) != nil {
		return streamMeta{ID: uint64(info.Created.UnixNano())}
	}
	return m
}

// successor returns the metadata for a rebuilt stream that takes over m's messages under the same sequence numbers. last is
// the highest sequence number that it takes over.
func (m streamMeta) successor(epoch string, id, last uint64) streamMeta {
	next := streamMeta{Epoch: epoch, ID: id, Voters: m.Voters}
	if m.ID == 0 {
		return next
	}
	next.From = []streamPosition{{m.ID, last}}
	for _, p := range m.From[:min(len(m.From), maxStreamPredecessors-1)] {
		next.From = append(next.From, streamPosition{p.Stream, min(p.Seq, last)})
	}
	return next
}

// contains reports whether the stream has all messages up to a saved position. The position may refer to an earlier
// incarnation of the stream, provided that its messages were copied into this one.
func (m streamMeta) contains(p streamPosition, lastSeq uint64) bool {
	return p.Seq <= lastSeq &&
		(p.Stream == m.ID || slices.ContainsFunc(m.From, func(from streamPosition) bool { return from.Stream == p.Stream && p.Seq <= from.Seq }))
}

// errNoAnswer is the error of a request to JetStream that got no answer.
var errNoAnswer = errors.New("JetStream does not answer")

// callJetStreamAPI sends a request to JetStream, and decodes the answer into out unless that is nil. A
// refusal is a *server.ApiError.
func callJetStreamAPI(ctx context.Context, nc *nats.Conn, subject string, request, out any) error {
	var body []byte
	if request != nil {
		var err error
		if body, err = json.Marshal(request); err != nil {
			return err
		}
	}
	limited, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	answer, err := nc.RequestWithContext(limited, subject, body)
	if err != nil {
		return requestError(ctx, err)
	}
	return decodeJetStreamAnswer(answer.Data, out)
}

// requestError translates the error of an unanswered request: ctx's cause if ctx has ended, and errNoAnswer for a timeout or
// a missing responder.
func requestError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, nats.ErrNoResponders):
		return errNoAnswer
	}
	return err
}

// decodeJetStreamAnswer decodes an answer of JetStream into out unless that is nil, or returns its refusal.
func decodeJetStreamAnswer(data []byte, out any) error {
	if len(data) == 0 && out == nil {
		return nil
	}
	var answer server.ApiResponse
	if err := json.Unmarshal(data, &answer); err != nil {
		return fmt.Errorf("read answer of JetStream: %w", err)
	}
	if answer.Error != nil {
		return answer.Error
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(data, out)
}

// hasJetStreamErrorCode reports whether err is a refusal of JetStream with one of the codes.
func hasJetStreamErrorCode(err error, codes ...uint16) bool {
	var refusal *server.ApiError
	return errors.As(err, &refusal) && slices.Contains(codes, refusal.ErrCode)
}

// streamAPISubject returns the subject of an operation on a mesh's stream, such as STREAM.INFO.
func streamAPISubject(operation, mesh string) string {
	return "$JS.API." + operation + "." + StreamName(mesh)
}
