package overload

import "runtime/metrics"

// RunnableGoroutines returns the number of goroutines of this process that wait for a processor.
func RunnableGoroutines() int {
	sample := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64()) //nolint:gosec // a count of goroutines
}
