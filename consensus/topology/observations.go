package topology

// CopyState is the lifecycle state of a copy, as users see it.
type CopyState string

// The states of a copy.
const (
	CopyPending  CopyState = "pending"
	CopyFetching CopyState = "fetching"
	CopyStarting CopyState = "starting"
	CopyRunning  CopyState = "running"
	CopyBackoff  CopyState = "backoff"
	CopyStopping CopyState = "stopping"
	CopyStopped  CopyState = "stopped"
	CopyFailed   CopyState = "failed"
	CopyLost     CopyState = "lost"
)
