package events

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

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// replicaDir is the directory of a voter's replicas:
//
//	now/        the store of JetStream
//	now/epoch   its epoch
//	now/whole   exists once it has all that was carried over
//	old/        the stream of an earlier epoch, laid out as the store of a lone server
type replicaDir string

func (d replicaDir) now() string { return filepath.Join(string(d), "now") }
func (d replicaDir) old() string { return filepath.Join(string(d), "old") }

// streamIn returns the directory of a mesh's stream in a store.
func streamIn(store, account, mesh string) string {
	return filepath.Join(store, server.JetStreamStoreDir, account, "streams", StreamName(mesh))
}

func (d replicaDir) oldStream(mesh string) string {
	return streamIn(d.old(), server.DEFAULT_GLOBAL_ACCOUNT, mesh)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func (d replicaDir) whole() bool { return exists(filepath.Join(d.now(), "whole")) }

func (d replicaDir) markWhole() error {
	if err := durable.Replace(filepath.Join(d.now(), "whole"), nil, 0o600); err != nil {
		return err
	}
	return os.RemoveAll(d.old())
}

// prepare makes now/ the store of an epoch, before its server starts. It keeps the stream of another
// epoch in old/, unless that has a better one. A lone voter takes the old stream as it is. Each step
// can be repeated after a crash.
func (d replicaDir) prepare(r *ReplicaConfig, mesh string) error {
	marker, old := filepath.Join(d.now(), "epoch"), d.oldStream(mesh)
	before, err := os.ReadFile(marker)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if string(before) != r.Epoch {
		left := streamIn(d.now(), (&ReplicaConfig{Epoch: string(before)}).account(), mesh)
		if exists(left) && (d.whole() || !exists(old)) {
			if err := moveDir(left, old); err != nil {
				return err
			}
		}
		if err := errors.Join(os.RemoveAll(d.now()), os.MkdirAll(d.now(), 0o700)); err != nil {
			return err
		}
		if err := durable.Replace(marker, []byte(r.Epoch), 0o600); err != nil {
			return err
		}
	}
	if r.Voters > 1 || !exists(old) || d.whole() {
		return nil
	}
	if err := makeSingle(old); err != nil {
		return os.RemoveAll(d.old()) // it is damaged; the recorders fill a new stream
	}
	return moveDir(old, streamIn(d.now(), r.account(), mesh))
}

// moveDir replaces the directory to by from.
func moveDir(from, to string) error {
	if err := errors.Join(os.RemoveAll(to), os.MkdirAll(filepath.Dir(to), 0o700)); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(to))
}

// makeSingle rewrites the stored configuration of a replica to that of a stream with one replica. A
// lone server opens no other, and JetStream has no way to read a replica without its cluster.
func makeSingle(dir string) error {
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

// openOld serves the old stream by a server of its own, without a port, while use runs. It does
// nothing if there is no old stream.
func (d replicaDir) openOld(ctx context.Context, cfg *ServerConfig, use func(*nats.Conn, *server.StreamInfo) error) error {
	if !exists(d.oldStream(cfg.Mesh)) {
		return nil
	}
	if err := makeSingle(d.oldStream(cfg.Mesh)); err != nil {
		return err
	}
	ns, err := server.NewServer(&server.Options{
		DontListen: true, NoSigs: true, JetStream: true, StoreDir: d.old(), JetStreamMaxStore: 1 << 50, JetStreamMaxMemory: 1 << 20, DisableJetStreamBanner: true,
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
	nc, err := connectInProcess(ns, keeperInner, func(error) {})
	if err != nil {
		return err
	}
	defer nc.Close()
	var info server.StreamInfo
	if err := callAPI(ctx, nc, streamAPI("STREAM.INFO", cfg.Mesh), nil, &info); err != nil {
		return err
	}
	return use(nc, &info)
}

// consumersOf lists the consumers of a stream. One page holds maxConsumers.
func consumersOf(ctx context.Context, nc *nats.Conn, stream string) ([]*server.ConsumerInfo, error) {
	var list server.JSApiConsumerListResponse
	err := callAPI(ctx, nc, "$JS.API.CONSUMER.LIST."+stream, nil, &list)
	return list.Consumers, err
}

// rewindConsumers makes anew the consumers that are ahead of a replica which lagged. They would skip
// the messages that take the missing sequence numbers.
func rewindConsumers(ctx context.Context, nc *nats.Conn, info *server.StreamInfo) error {
	consumers, err := consumersOf(ctx, nc, info.Config.Name)
	if err != nil {
		return err
	}
	for _, c := range consumers {
		if c.Delivered.Stream <= info.State.LastSeq || c.Config.Durable == "" {
			continue
		}
		if err := callAPI(ctx, nc, "$JS.API.CONSUMER.DELETE."+c.Stream+"."+c.Name, nil, nil); err != nil {
			return err
		}
		if err := callAPI(ctx, nc, "$JS.API.CONSUMER.CREATE."+c.Stream+"."+c.Name, server.CreateConsumerRequest{Stream: c.Stream, Config: *c.Config}, nil); err != nil {
			return fmt.Errorf("rewind consumer %s: %w", c.Name, err)
		}
	}
	return nil
}

// restore copies the stream at old to nc by a snapshot, which keeps sequence numbers, times and the
// positions of consumers.
func (k *keeper) restore(ctx context.Context, old, nc *nats.Conn, spec streamSpec) error {
	chunks, err := old.SubscribeSync(old.NewInbox())
	if err != nil {
		return err
	}
	var snapshot server.JSApiStreamSnapshotResponse
	ask := server.JSApiStreamSnapshotRequest{DeliverSubject: chunks.Subject, WindowSize: 1 << 20}
	if err := callAPI(ctx, old, streamAPI("STREAM.SNAPSHOT", k.cfg.Mesh), ask, &snapshot); err != nil {
		return fmt.Errorf("take a snapshot: %w", err)
	}
	var target server.JSApiStreamRestoreResponse
	if err := callAPI(ctx, nc, streamAPI("STREAM.RESTORE", k.cfg.Mesh), map[string]any{"config": spec, "state": snapshot.State}, &target); err != nil {
		return fmt.Errorf("begin to restore: %w", err)
	}
	for {
		last, err := copyChunk(ctx, chunks, nc, target.DeliverSubject)
		if err != nil {
			return fmt.Errorf("restore: %w", err)
		}
		if last {
			return nil
		}
	}
}

// copyChunk passes one chunk of a snapshot on, and reports whether it was the empty one at the end.
func copyChunk(ctx context.Context, chunks *nats.Subscription, nc *nats.Conn, subject string) (last bool, err error) {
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
	return len(chunk.Data) == 0, decodeAnswer(answer.Data, nil)
}

// awaitRestored waits until the stream at nc has the messages and the durable consumers of that at
// old. JetStream assigns the consumers after it has confirmed the restore.
func (k *keeper) awaitRestored(ctx context.Context, old, nc *nats.Conn, was *server.StreamInfo) error {
	consumers, err := consumersOf(ctx, old, was.Config.Name)
	if err != nil {
		return err
	}
	check := func() error {
		var info server.StreamInfo
		if err := callAPI(ctx, nc, streamAPI("STREAM.INFO", k.cfg.Mesh), nil, &info); err != nil {
			return err
		}
		if info.State.LastSeq != was.State.LastSeq {
			return fmt.Errorf("the stream ends at %d, not at %d", info.State.LastSeq, was.State.LastSeq)
		}
		for ; len(consumers) > 0; consumers = consumers[1:] {
			if c := consumers[0]; c.Config.Durable != "" && c.Config.InactiveThreshold == 0 {
				if err := callAPI(ctx, nc, "$JS.API.CONSUMER.INFO."+c.Stream+"."+c.Name, nil, nil); err != nil {
					return fmt.Errorf("consumer %s: %w", c.Name, err)
				}
			}
		}
		return nil
	}
	for began := time.Now(); ; {
		if err := check(); err == nil || time.Since(began) > confirmTimeout || !pause.For(ctx, 200*time.Millisecond) {
			return err
		}
	}
}
