package api

// CpStart is the first frame that a client sends to POST /v1/cp/{app}. With Into, the client then sends a tar stream in
// FrameStdin frames. Otherwise the answer has one in FrameStdout frames.
type CpStart struct {
	// Path is VOLUME or VOLUME/PATH, or the absolute path at which the copy sees a file of a volume.
	Path string `json:"path"`
	Into bool   `json:"into,omitempty"` // the client sends the files
	// Fill names a new volume to create from the uploaded files, preserving their ownership. The volume is created
	// atomically, and must not exist yet. This field is valid only for uploads, and is used instead of the Path field.
	Fill string `json:"fill,omitempty"`
	// Owners, if true, preserves the uid and gid of uploaded files. It works only for apps that run from a container image.
	Owners bool `json:"owners,omitempty"`
}

// CpEnd is the last frame of the answer to POST /v1/cp/{app}. If Error is empty, all files were sent or written to disk.
type CpEnd struct {
	Error   string `json:"error,omitempty"`
	Skipped int    `json:"skipped,omitempty"` // sockets, pipes and devices that were not sent
	Exists  bool   `json:"exists,omitempty"`  // the error is that the volume in CpStart.Fill already exists
	Owners  bool   `json:"owners,omitempty"`  // confirms that CpStart.Owners was honoured; the command of release 0.6 requires it
}
