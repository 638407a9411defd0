package topology

// GroupStatus is the status of an app's group.
type GroupStatus struct {
	Apps []string `json:"apps"`
	Host string   `json:"host,omitempty"` // the host that the group runs on; empty if it has none yet
	To   string   `json:"to,omitempty"`   // the host to which it moves
	// Why is a message for users. During a move, it says what the move is waiting for. Otherwise it says why the last move
	// failed, if it did.
	Why string `json:"why,omitempty"`
	// Bytes is how much data a move has copied to the destination host so far, out of Total.
	Bytes int64 `json:"bytes,omitempty"`
	Total int64 `json:"total,omitempty"`
	// Starting names a copy of the group that is not ready yet and has not failed.
	Starting string `json:"starting,omitempty"`
}
