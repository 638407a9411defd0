package topology

// Unfit is a host on which a replacement or a moved copy failed.
type Unfit struct {
	Host    string `json:"host"`
	Version string `json:"version"`
	Index   uint64 `json:"index"`
	Why     string `json:"why,omitempty"` // the cause, if a move or a drain had brought the copy there
}
