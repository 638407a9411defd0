// Package wakeup wakes a goroutine that waits on a channel of capacity 1.
package wakeup

// Send signals on ch and never blocks: one pending signal is enough.
func Send(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
