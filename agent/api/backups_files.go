package api

import (
	"io/fs"
	"time"
)

// BackupFilesStart is the only frame that a client sends to POST /v1/backup-files/{app}/{host}, where host is the
// leader. The answer begins with a BackupFilesHead in a FrameStart frame, and continues like the answer of POST
// /v1/cp/{app}.
type BackupFilesStart struct {
	Backup BackupChoice `json:"backup"`
	// Path selects the files as in CpStart, or is "dump" for a dump. It may be empty only with List.
	Path string `json:"path,omitempty"`
	// RawPath has the bytes of a Path that is not UTF-8, which a JSON string cannot carry. If set, it replaces Path.
	RawPath []byte `json:"raw_path,omitempty"`
	// List asks for one BackupFile line for each entry, instead of a tar stream.
	List bool `json:"list,omitempty"`
}

// BackupFilesHead names the backup that the rest of an answer is from.
type BackupFilesHead struct {
	Backup Backup      `json:"backup"`
	Doubt  BackupDoubt `json:"doubt,omitzero"`
	Queued bool        `json:"queued,omitempty"` // the files follow when the leader has ended another read of a backup
}

// BackupFile is a file, a directory or a link in a backup.
type BackupFile struct {
	Path     string      `json:"path"` // VOLUME/PATH, or "dump"
	Mode     fs.FileMode `json:"mode"`
	Bytes    int64       `json:"bytes,omitempty"`
	Modified time.Time   `json:"modified"`
	RawPath  []byte      `json:"raw_path,omitempty"` // the bytes of a Path that is not UTF-8
}
