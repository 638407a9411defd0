package api

// ExecStart is the first frame that a client sends to POST /v1/exec/{app}: the command to
// run beside a copy.
type ExecStart struct {
	Command []string `json:"command"`
	// Terminal gives the command a terminal of the size in ExecSize. Term names the terminal's type.
	Terminal bool   `json:"terminal,omitempty"`
	Term     string `json:"term,omitempty"`
	ExecSize
}

// ExecSize is the size of a terminal.
type ExecSize struct {
	Rows uint16 `json:"rows,omitempty"`
	Cols uint16 `json:"cols,omitempty"`
}

// ExecEnd is the last frame of the answer to an exec. It has the command's exit status, or the reason why the command did
// not run or was aborted.
type ExecEnd struct {
	Code   int    `json:"code"`             // exit code, or 128 plus the number of the signal
	Signal string `json:"signal,omitempty"` // name of the signal
	Error  string `json:"error,omitempty"`
}
