package consensus

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/hashicorp/raft"
)

// checksumMark is the first byte of the checksum that is stored in a log entry's Extensions field. The checksum exists
// only on this server's disk, and is never sent to other servers. Entries written by earlier releases have none.
const checksumMark = 'c'

const checksumSize = 5

var (
	checksumTable = crc32.MakeTable(crc32.Castagnoli)
	errChecksum   = errors.New("its checksum is wrong")
)

func checksum(l *raft.Log) []byte {
	head := binary.BigEndian.AppendUint64(nil, l.Index)
	head = append(binary.BigEndian.AppendUint64(head, l.Term), byte(l.Type))
	sum := crc32.Update(crc32.Checksum(head, checksumTable), checksumTable, l.Data)
	return binary.BigEndian.AppendUint32([]byte{checksumMark}, sum)
}

// withChecksums returns copies of entries with their checksums.
func withChecksums(ls []*raft.Log) []*raft.Log {
	out := make([]*raft.Log, len(ls))
	for i, l := range ls {
		entry := *l
		entry.Extensions = checksum(l)
		out[i] = &entry
	}
	return out
}

// verifyAndStripChecksum verifies the checksum of an entry that was read from disk, if it has one, and removes the
// checksum.
func verifyAndStripChecksum(l *raft.Log) error {
	if len(l.Extensions) != checksumSize || l.Extensions[0] != checksumMark {
		return nil
	}
	if string(checksum(l)) != string(l.Extensions) {
		return errChecksum
	}
	l.Extensions = nil
	return nil
}
