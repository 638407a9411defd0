package output

import (
	"bytes"
	"context"
	"errors"
	"io/fs"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// maxScan bounds the bytes of one stream that one Scan reads, and so the CPU time that a flood costs.
const maxScan = 1 << 20

// Scanner reads the new output lines of a copy. It adds no load to the collector, because it reads the collector's files.
type Scanner struct {
	store   *Store
	id      workload.CopyID
	at      Cursor
	partial map[string][]byte // unfinished last line of each stream, by stream name
}

// NewScanner returns a Scanner that begins at the present end of a copy's output.
func (s *Store) NewScanner(id workload.CopyID) *Scanner {
	return &Scanner{store: s, id: id, at: s.End(id), partial: map[string][]byte{}}
}

// End returns the position behind a copy's output.
func (s *Store) End(id workload.CopyID) Cursor { return s.endOr(id, Cursor{}) }

func (s *Store) endOr(id workload.CopyID, fallback Cursor) Cursor {
	var streams [len(streamNames)]*stream
	for i, name := range streamNames {
		streams[i] = s.streamForReading(id, name)
	}
	end, _ := streamEnds(streams, fallback)
	return end
}

// Scan passes each complete line written since the last call to the callback, without the line ending. The callback's second
// argument is true if the process that wrote the line has exited. If a stream has grown by more than maxScan bytes, only the
// newest part is read.
func (s *Scanner) Scan(ctx context.Context, visit func(line []byte, writerExited bool)) error {
	end := s.store.endOr(s.id, s.at)
	if end == s.at {
		return nil
	}
	for i, name := range streamNames {
		if newest := end.offset(i) - maxScan; newest > s.at.offset(i) || end.offset(i) < s.at.offset(i) { // too much new output, or the output was purged
			s.at.setOffset(i, max(newest, 0))
			delete(s.partial, name)
		}
	}

	err := s.store.Read(ctx, s.id, ReadOptions{From: s.at, Until: &end}, func(c Chunk) error {
		s.at = c.Next
		ended := !c.Ended.IsZero()
		for line := range bytes.Lines(c.Data) {
			if begun := s.partial[c.Stream]; begun != nil {
				line = append(begun, line...)
				delete(s.partial, c.Stream)
			}
			if line[len(line)-1] != '\n' && !ended && len(line) < chunkBytes {
				s.partial[c.Stream] = bytes.Clone(line)
				continue
			}
			visit(bytes.TrimRight(line, "\r\n"), ended)
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the copy has not started yet
	}
	return err
}
