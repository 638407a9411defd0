package eventlog

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/minio/highwayhash"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// replicaDir is the directory in which a voter stores its replica of the JetStream event stream. The stream is rebuilt for
// each new set of voters, called an epoch. So the directory holds the current stream, and the previous one until that has
// been copied.
//
//	now/        the store of JetStream
//	now/epoch   its epoch
//	now/whole   exists once it has all that was carried over
//	old/        the stream of an earlier epoch, laid out as the store of a lone server
type replicaDir string

func (d replicaDir) currentStorePath() string  { return filepath.Join(string(d), "now") }
func (d replicaDir) previousStorePath() string { return filepath.Join(string(d), "old") }

// streamDirIn returns the directory of a mesh's stream in a store.
func streamDirIn(store, account, mesh string) string {
	return filepath.Join(store, server.JetStreamStoreDir, account, "streams", StreamName(mesh))
}

func (d replicaDir) previousStreamPath(mesh string) string {
	return streamDirIn(d.previousStorePath(), server.DEFAULT_GLOBAL_ACCOUNT, mesh)
}

func pathExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func (d replicaDir) isComplete() bool {
	return pathExists(filepath.Join(d.currentStorePath(), "whole"))
}

func (d replicaDir) markComplete() error {
	if err := durable.Replace(filepath.Join(d.currentStorePath(), "whole"), nil, 0o600); err != nil {
		return err
	}
	return os.RemoveAll(d.previousStorePath())
}

// prepare readies the JetStream data directory before the server starts. If the set of voters has changed, it sets the
// stored stream aside, to be copied into a new cluster, and begins an empty store. A half-copied stream never replaces one
// that was set aside earlier. It is safe to run again after a crash.
func (d replicaDir) prepare(r *ReplicaConfig, mesh string) error {
	marker, old := filepath.Join(d.currentStorePath(), "epoch"), d.previousStreamPath(mesh)
	storedEpoch, err := os.ReadFile(marker)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if string(storedEpoch) != r.Epoch {
		previousStream := streamDirIn(d.currentStorePath(), (&ReplicaConfig{Epoch: string(storedEpoch)}).account(), mesh)
		if pathExists(previousStream) && (d.isComplete() || !pathExists(old)) {
			if err := moveDir(previousStream, old); err != nil {
				return err
			}
		}
		if err := errors.Join(os.RemoveAll(d.currentStorePath()), os.MkdirAll(d.currentStorePath(), 0o700)); err != nil {
			return err
		}
		if err := durable.Replace(marker, []byte(r.Epoch), 0o600); err != nil {
			return err
		}
	}

	// A cluster must import the old stream through JetStream, so that it gets replicated. A single server can simply take
	// over the files.
	if r.Voters > 1 || !pathExists(old) || d.isComplete() {
		return nil
	}
	if err := convertToSingleReplica(old); err != nil {
		return os.RemoveAll(d.previousStorePath()) // discard the damaged stream; hosts will refill a new one from their local logs
	}
	return moveDir(old, streamDirIn(d.currentStorePath(), r.account(), mesh))
}

// moveDir renames a directory, replacing whatever is at the destination.
func moveDir(from, to string) error {
	if err := errors.Join(os.RemoveAll(to), os.MkdirAll(filepath.Dir(to), 0o700)); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(to))
}

// convertToSingleReplica rewrites a replica's stored configuration to that of a stream with one replica. A lone server opens
// only such streams, and JetStream cannot read a replica without its cluster.
func convertToSingleReplica(dir string) error {
	text, err := os.ReadFile(filepath.Join(dir, server.JetStreamMetaFile))
	if err != nil {
		return err
	}
	var stored server.FileStreamInfo
	if err := json.Unmarshal(text, &stored); err != nil {
		return err
	}
	stored.Replicas = 1
	if text, err = json.Marshal(stored); err != nil {
		return err
	}

	// JetStream verifies the metadata by a checksum that is keyed with the directory's name.
	key := sha256.Sum256([]byte(filepath.Base(dir)))
	sum, err := highwayhash.New64(key[:])
	if err != nil {
		return err
	}
	sum.Write(text)
	return errors.Join(
		durable.Replace(filepath.Join(dir, server.JetStreamMetaFile), text, 0o600),
		durable.Replace(filepath.Join(dir, server.JetStreamMetaFileSum), hex.AppendEncode(nil, sum.Sum(nil)), 0o600),
	)
}

// withOldStream starts a temporary in-process server on the stream in old/, and passes a connection to it to the callback.
// It does nothing if there is no old stream.
func (d replicaDir) withOldStream(ctx context.Context, cfg *ServerConfig, fn func(*nats.Conn, *server.StreamInfo) error) error {
	if !pathExists(d.previousStreamPath(cfg.Mesh)) {
		return nil
	}
	if err := convertToSingleReplica(d.previousStreamPath(cfg.Mesh)); err != nil {
		return err
	}

	ns, err := server.NewServer(&server.Options{
		DontListen: true, NoSigs: true, JetStream: true, StoreDir: d.previousStorePath(),
		JetStreamMaxStore: 1 << 50, JetStreamMaxMemory: 1 << 20, DisableJetStreamBanner: true,
	})
	if err != nil {
		return err
	}
	log := newNATSLog(cfg.Logger)
	ns.SetLoggerV2(log, false, false, false)
	ns.Start()
	defer ns.WaitForShutdown()
	defer ns.Shutdown()
	select {
	case <-log.fatal:
		return log.fatalErr()
	default:
	}

	nc, err := connectInProcess(ns, streamConnName, func(error) {})
	if err != nil {
		return err
	}
	defer nc.Close()
	var info server.StreamInfo
	if err := callJetStreamAPI(ctx, nc, streamAPISubject("STREAM.INFO", cfg.Mesh), nil, &info); err != nil {
		return err
	}
	return fn(nc, &info)
}

// consumersOf lists the consumers of a stream. The API's first page is enough, because it holds maxConsumers entries.
func consumersOf(ctx context.Context, nc *nats.Conn, stream string) ([]*server.ConsumerInfo, error) {
	var list server.JSApiConsumerListResponse
	err := callJetStreamAPI(ctx, nc, "$JS.API.CONSUMER.LIST."+stream, nil, &list)
	return list.Consumers, err
}

// rewindConsumers recreates the durable consumers whose position is beyond the end of a lagging replica. Otherwise they
// would skip the new messages that reuse the missing sequence numbers.
func rewindConsumers(ctx context.Context, nc *nats.Conn, info *server.StreamInfo) error {
	consumers, err := consumersOf(ctx, nc, info.Config.Name)
	if err != nil {
		return err
	}
	for _, c := range consumers {
		if c.Delivered.Stream <= info.State.LastSeq || c.Config.Durable == "" {
			continue
		}
		if err := callJetStreamAPI(ctx, nc, "$JS.API.CONSUMER.DELETE."+c.Stream+"."+c.Name, nil, nil); err != nil {
			return err
		}
		if err := callJetStreamAPI(ctx, nc, "$JS.API.CONSUMER.CREATE."+c.Stream+"."+c.Name,
			server.CreateConsumerRequest{Stream: c.Stream, Config: *c.Config}, nil); err != nil {
			return fmt.Errorf("rewind consumer %s: %w", c.Name, err)
		}
	}
	return nil
}

// restoreFromSnapshot copies the event stream from one NATS server to another. It uses a JetStream snapshot, which preserves
// sequence numbers, timestamps and the positions of consumers.
func (mgr *replicaManager) restoreFromSnapshot(ctx context.Context, source, destination *nats.Conn, spec streamSpec) error {
	chunks, err := source.SubscribeSync(source.NewInbox())
	if err != nil {
		return err
	}
	var snapshot server.JSApiStreamSnapshotResponse
	ask := server.JSApiStreamSnapshotRequest{DeliverSubject: chunks.Subject, WindowSize: 1 << 20}
	if err := callJetStreamAPI(ctx, source, streamAPISubject("STREAM.SNAPSHOT", mgr.cfg.Mesh), ask, &snapshot); err != nil {
		return fmt.Errorf("take a snapshot: %w", err)
	}

	var target server.JSApiStreamRestoreResponse
	if err := callJetStreamAPI(ctx, destination, streamAPISubject("STREAM.RESTORE", mgr.cfg.Mesh),
		map[string]any{"config": spec, "state": snapshot.State}, &target); err != nil {
		return fmt.Errorf("begin to restore: %w", err)
	}

	for {
		last, err := copySnapshotChunk(ctx, chunks, destination, target.DeliverSubject)
		if err != nil {
			return fmt.Errorf("restore: %w", err)
		}
		if last {
			return nil
		}
	}
}

// copySnapshotChunk forwards one chunk of a snapshot to subject, and reports whether it was the final, empty chunk.
func copySnapshotChunk(ctx context.Context, chunks *nats.Subscription, nc *nats.Conn, subject string) (last bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	chunk, err := chunks.NextMsgWithContext(ctx)
	if err != nil {
		return false, err
	}
	if status := chunk.Header.Get("Status"); status != "" && status != "204" {
		return false, fmt.Errorf("the snapshot broke off: %s", chunk.Header.Get("Description"))
	}
	if chunk.Reply != "" {
		if err := chunk.Respond(nil); err != nil {
			return false, err
		}
	}

	answer, err := nc.RequestWithContext(ctx, subject, chunk.Data)
	if err != nil {
		return false, err
	}
	return len(chunk.Data) == 0, decodeJetStreamAnswer(answer.Data, nil)
}

// awaitRestored waits until the restored stream has all the messages and durable consumers of the old one. JetStream assigns
// the consumers only after it has confirmed the restore.
func (mgr *replicaManager) awaitRestored(ctx context.Context, source, destination *nats.Conn, sourceInfo *server.StreamInfo) error {
	consumers, err := consumersOf(ctx, source, sourceInfo.Config.Name)
	if err != nil {
		return err
	}

	check := func() error {
		var info server.StreamInfo
		if err := callJetStreamAPI(ctx, destination, streamAPISubject("STREAM.INFO", mgr.cfg.Mesh), nil, &info); err != nil {
			return err
		}
		if info.State.LastSeq != sourceInfo.State.LastSeq {
			return fmt.Errorf("the stream ends at %d, not at %d", info.State.LastSeq, sourceInfo.State.LastSeq)
		}
		for ; len(consumers) > 0; consumers = consumers[1:] {
			if c := consumers[0]; c.Config.Durable != "" && c.Config.InactiveThreshold == 0 {
				if err := callJetStreamAPI(ctx, destination, "$JS.API.CONSUMER.INFO."+c.Stream+"."+c.Name, nil, nil); err != nil {
					return fmt.Errorf("consumer %s: %w", c.Name, err)
				}
			}
		}
		return nil
	}

	for began := time.Now(); ; {
		if err := check(); err == nil || time.Since(began) > confirmTimeout || !sleep.For(ctx, 200*time.Millisecond) {
			return err
		}
	}
}
