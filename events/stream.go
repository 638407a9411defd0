package events

import "time"

// StreamBounds limit the age and the size of the event stream, as agent.Config sets them. When either is exceeded, the
// stream drops its oldest events.
type StreamBounds struct {
	Age   time.Duration // 0 means 7 days
	Bytes int64         // 0 means 256 MiB
}
