package eventlog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// maxBuildPolls is how many times a host polls a voter that is still building the stream, before the host reconnects.
const maxBuildPolls = 15

// StreamConfig configures a Stream.
type StreamConfig struct {
	Recorder *Recorder
	Mesh     string
	Upstream
	// External says that Upstream names the user's own NATS servers. A host then creates the stream there, with Bounds, if
	// it is missing.
	External bool
	Bounds   events.StreamBounds
	// Look is a polling interval. An idle host checks this often whether the stream has been recreated without its events. 0
	// means one minute.
	Look   time.Duration
	Logger *slog.Logger // nil discards
}

// Stream is a host's client of the mesh's JetStream stream. Run feeds it from the recorder, and
// Read returns the events of other hosts.
type Stream struct {
	cfg     StreamConfig
	cursor  uploadCursor // owned by Run
	failure atomic.Pointer[error]
}

// NewStream creates a host's JetStream client, without connecting yet. Create at most one for each Recorder, because the
// client saves its progress in the Recorder's directory.
func NewStream(cfg StreamConfig) (*Stream, error) {
	switch {
	case cfg.Recorder == nil:
		return nil, errors.New("make client of the stream: Recorder is nil")
	case !subjects.ValidName(cfg.Mesh):
		return nil, fmt.Errorf("make client of the stream: mesh name %q is not valid", cfg.Mesh)
	}
	if err := CheckStreamBounds(&cfg.Bounds); err != nil {
		return nil, err
	}
	orDefault(&cfg.Look, time.Minute)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Stream{cfg: cfg, cursor: readUploadCursor(cfg.Recorder.dir)}
	if s.cursor.seq > cfg.Recorder.Last() { // the recorder has lost its newest events, and will reuse their seqs
		s.cursor = uploadCursor{}
	}
	s.failure.Store(&errNoServer)
	return s, nil
}

// Err returns why this host's events do not reach the stream; nil if they do.
func (s *Stream) Err() error { return *s.failure.Load() }

// Run feeds the stream until ctx ends; it then returns nil. It sends fsynced events in order, and
// moves its cursor only when the stream has acknowledged them.
func (s *Stream) Run(ctx context.Context) error {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		err := s.runSession(ctx)
		if *s.failure.Swap(&err) == nil {
			attempt = 0
		}
		s.cfg.Logger.Debug("events: not feeding the stream", "err", err)
		most := doubling.Nth(attempt, 500*time.Millisecond, 30*time.Second)
		sleep.For(ctx, most/4+rand.N(most*3/4))
	}
	return nil
}

// dial opens a connection that lasts until ctx ends. It calls cancel if the connection breaks or the server reports an
// error.
func (s *Stream) dial(ctx context.Context, cancel context.CancelCauseFunc) (*nats.Conn, error) {
	return s.cfg.connect(ctx, cancel, s.cfg.Recorder.host, cancel)
}

// runSession connects once and feeds the stream until something fails.
func (s *Stream) runSession(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	nc, err := s.dial(ctx, cancel)
	if err != nil {
		return err
	}
	defer nc.Close()

	if !s.cfg.External {
		nc.Opts.InboxPrefix = ackRoot + "." + s.cfg.Recorder.host
	}
	acks, err := nc.SubscribeSync(nc.NewInbox())
	if err != nil {
		return err
	}

	// The voters may still be building the stream.
	began := time.Now()
	err = s.saveOrRewindUploadCursor(ctx, nc, s.cursor)
	for try := 0; try < maxBuildPolls && hasJetStreamErrorCode(err, codeUnavailable) && sleep.For(ctx, time.Second); try++ {
		s.failure.Store(new(err))
		began, err = time.Now(), s.saveOrRewindUploadCursor(ctx, nc, s.cursor)
	}
	if err != nil {
		return err
	}

	pacer := newBatchPacer(time.Since(began))
	for ctx.Err() == nil {
		began := time.Now()
		uploaded, bytes, err := s.sendBatch(ctx, nc, acks, pacer.size)
		if err != nil {
			return err
		}
		took := time.Since(began)
		if uploaded == s.cursor {
			s.failure.Store(new(error))
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-s.cfg.Recorder.synced.notifyWhenAbove(uploaded.seq):
				continue
			case <-time.After(sleep.UntilNextTick(s.cfg.Look)):
			}
		}

		// Verify the stream's identity after each batch, because an acknowledgement does not show whether the stream has
		// been rebuilt.
		if err := s.saveOrRewindUploadCursor(ctx, nc, uploaded); err != nil {
			return err
		}
		if bytes > 0 {
			s.failure.Store(new(error))
			sleep.For(ctx, pacer.recordBatch(bytes, took))
		}
	}
	return context.Cause(ctx)
}

// saveOrRewindUploadCursor saves this host's upload progress, after checking that JetStream still has everything sent so
// far. If the stream has lost messages, the upload starts over. It then begins with the oldest local event that is young
// enough for the stream to retain.
func (s *Stream) saveOrRewindUploadCursor(ctx context.Context, nc *nats.Conn, uploaded uploadCursor) error {
	info, err := s.fetchInfo(ctx, nc)
	if err != nil {
		return err
	}

	meta := streamMetaOf(info)
	if !meta.contains(uploaded.position, info.State.LastSeq) {
		if !isFromStreamLeader(info.Cluster) {
			return server.NewJSClusterNotAvailError()
		}
		uploaded = uploadCursor{}
		if age := info.Config.MaxAge; age > 0 {
			first, err := s.cfg.Recorder.Since(time.Now().Add(-age))
			if err != nil {
				return err
			}
			uploaded.seq = max(first, 1) - 1
		}
		s.cfg.Logger.Info("events: filling the stream from this host's recorder", "from", uploaded.seq+1)
	}

	uploaded.position.Stream = meta.ID
	if uploaded != s.cursor {
		s.cursor = uploaded
		if err := uploaded.write(s.cfg.Recorder.dir); err != nil {
			s.cfg.Logger.Debug("events: cannot save the stream's cursor; a restart will send some events again", "err", err)
		}
	}
	return nil
}

// isFromStreamLeader reports whether the stream's JetStream leader sent this cluster info. A replica that knows no leader, or has
// just started, answers too, and may lag. A follower's answer lists the leader among the replicas.
func isFromStreamLeader(c *server.ClusterInfo) bool {
	return c == nil || c.Leader != "" && !slices.ContainsFunc(c.Replicas, func(p *server.PeerInfo) bool { return p.Name == c.Leader })
}

// fetchInfo returns the stream's description. On external servers it creates a missing stream, and never changes an existing
// one.
func (s *Stream) fetchInfo(ctx context.Context, nc *nats.Conn) (*server.StreamInfo, error) {
	var info server.StreamInfo
	if !s.cfg.External {
		return &info, callJetStreamAPI(ctx, nc, s.subjectForUpload(streamInfoSuffix), nil, &info)
	}

	name := StreamName(s.cfg.Mesh)
	err := callJetStreamAPI(ctx, nc, streamAPISubject("STREAM.INFO", s.cfg.Mesh), nil, &info)
	if hasJetStreamErrorCode(err, codeNotFound) {
		create := streamAPISubject("STREAM.CREATE", s.cfg.Mesh)
		if err = callJetStreamAPI(ctx, nc, create, newStreamSpec(s.cfg.Mesh, s.cfg.Bounds, 3), &info); hasJetStreamErrorCode(err, codeNoReplicas) {
			err = callJetStreamAPI(ctx, nc, create, newStreamSpec(s.cfg.Mesh, s.cfg.Bounds, 1), &info)
		}
		if err != nil {
			return nil, fmt.Errorf("create stream %s: %w", name, err)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("look up stream %s: %w", name, err)
	}

	if !slices.ContainsFunc(info.Config.Subjects, func(taken string) bool {
		return server.SubjectMatchesFilter(s.subjectForUpload("app.web.0.started"), taken)
	}) {
		return nil, fmt.Errorf("stream %s does not take the subjects %s.%s.*.>", name, uploadSubjectRoot, s.cfg.Mesh)
	}
	return &info, nil
}

func (s *Stream) subjectForUpload(suffix string) string {
	return uploadSubjectRoot + "." + s.cfg.Mesh + "." + s.cfg.Recorder.host + "." + suffix
}

// sendBatch sends up to size bytes of the fsynced events after the cursor, and waits for their acknowledgements. It returns
// the advanced cursor and the number of bytes.
func (s *Stream) sendBatch(ctx context.Context, nc *nats.Conn, acks *nats.Subscription, size int) (uploaded uploadCursor, bytes int, err error) {
	uploaded = s.cursor
	onDisk := s.cfg.Recorder.synced.value()
	if onDisk <= uploaded.seq {
		return uploaded, 0, nil
	}

	sent := 0
	var failed error
	err = s.cfg.Recorder.ring.read(uploaded.seq+1, func(r ringRecord) bool {
		if r.seq > onDisk {
			return false
		}
		if e, err := events.Parse(r.payload); err == nil { // the publisher logs invalid records
			failed = nc.PublishMsg(&nats.Msg{Subject: s.subjectForUpload(subjects.RelativeSubject(e)), Reply: acks.Subject, Header: deduplicationHeader(e.ID), Data: r.payload})
			if failed == nil {
				sent++
			} else if errors.Is(failed, nats.ErrMaxPayload) {
				failed = nil
			}
		}
		uploaded.seq, bytes = r.seq, bytes+r.size
		return failed == nil && bytes < size
	})
	if err = errors.Join(failed, err); err != nil {
		return uploaded, bytes, err
	}
	if bytes == 0 {
		uploaded.seq = onDisk // the whole range is damaged or evicted
	}

	for range sent {
		seq, err := nextAck(ctx, acks)
		if hasJetStreamErrorCode(err, codeForbidden, codeTooLarge) {
			s.cfg.Logger.Warn("events: the stream can never take an event; it is left out", "err", err)
		} else if err != nil {
			return uploaded, bytes, err
		}
		uploaded.position.Seq = max(uploaded.position.Seq, seq)
	}
	return uploaded, bytes, nil
}

// deduplicationHeader returns the message header with the id by which JetStream drops duplicates.
func deduplicationHeader(id string) nats.Header {
	return nats.Header{"Content-Type": {events.ContentType}, nats.MsgIdHdr: {id}}
}

// nextAck returns the sequence number under which the stream has stored the next message.
func nextAck(ctx context.Context, acks *nats.Subscription) (uint64, error) {
	limited, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	m, err := acks.NextMsgWithContext(limited)
	if err != nil {
		return 0, requestError(ctx, err)
	}
	var ack server.PubAck
	if err = decodeJetStreamAnswer(m.Data, &ack); err == nil && ack.Sequence == 0 {
		err = errors.New("JetStream acknowledged an event without storing it")
	}
	return ack.Sequence, err
}

// uploadCursorFileName is the file of the uploadCursor, beside the recorder's segments.
const uploadCursorFileName = "streamed"

// uploadCursor records how far this host has fed the stream. It pairs the seq of the host's last stored event with the
// stream's position at that time.
type uploadCursor struct {
	seq      uint64
	position streamPosition
}

func (c uploadCursor) bytes() []byte {
	var b []byte
	for _, n := range []uint64{c.seq, c.position.Stream, c.position.Seq} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, crcTable()))
}

// readUploadCursor reads the uploadCursor from dir. A missing or damaged file gives the zero cursor, so events are sent again.
func readUploadCursor(dir string) uploadCursor {
	b, err := os.ReadFile(filepath.Join(dir, uploadCursorFileName))
	if err != nil || len(b) < 24 {
		return uploadCursor{}
	}
	n := binary.LittleEndian.Uint64
	if c := (uploadCursor{n(b), streamPosition{n(b[8:]), n(b[16:])}}); slices.Equal(c.bytes(), b) {
		return c
	}
	return uploadCursor{}
}

// write overwrites the file in place, which works on a full disk. It does not fsync.
func (c uploadCursor) write(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, uploadCursorFileName), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(c.bytes())
	return errors.Join(err, f.Close())
}
